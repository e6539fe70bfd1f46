# `make docs` builds the site. Its navigation follows docs/index.md.
site_name: paxos_rsm
site_description: A replicated state machine for Python, on a Multi-Paxos log over gRPC
site_dir: build/docs
use_directory_urls: false
strict: true
validation:
  omitted_files: warn
  unrecognized_links: warn
  anchors: warn
not_in_nav: | # CONTRIBUTING.md leads to these
  /adr/
  /internals/
hooks: [tools/docs_site.py]

theme:
  name: material
  font: false # no requests to other hosts
  features: [content.code.copy, navigation.footer, navigation.tabs, search.highlight]
  palette:
    - media: "(prefers-color-scheme: light)"
      scheme: default
    - media: "(prefers-color-scheme: dark)"
      scheme: slate
extra_css: [site.css]

markdown_extensions:
  - sane_lists
  - toc:
      permalink: true
      toc_depth: 3
      slugify: !!python/object/apply:pymdownx.slugs.slugify {kwds: {case: lower}} # the anchors of GitHub
  - pymdownx.highlight
  - pymdownx.superfences:
      custom_fences:
        - name: mermaid
          class: mermaid
          format: !!python/name:pymdownx.superfences.fence_code_format

plugins:
  - search:
      separator: '[\s\-.,:/()]+'
  - mkdocstrings:
      handlers:
        python:
          options:
            extensions: [tools/docs_api.py]
            docstring_style: sphinx
            docstring_options: {warn_unknown_params: false, warnings: false} # `:param` may describe a key of **kwargs
            filters: ["!^_"]
            inherited_members: true
            members_order: source
            group_by_category: false
            merge_init_into_class: true
            separate_signature: true
            show_bases: true
            show_if_no_docstring: true
            show_root_full_path: false
            show_root_heading: true
            show_signature_annotations: true
            show_source: false
            signature_crossrefs: true
            line_length: 88
