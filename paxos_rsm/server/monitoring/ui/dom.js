/* Makes elements, and brings those on the page up to date.
 *
 * Text is only ever added as text nodes, never parsed as markup: keys, values and names come from users.
 */

const SVG_TAGS = new Set(["svg", "g", "line", "path", "circle", "text"]);

/** Returns a new element. Children are nodes, texts, lists of them, or null for nothing. */
export function make(tag, attributes = {}, ...children) {
  const element = SVG_TAGS.has(tag)
    ? document.createElementNS("http://www.w3.org/2000/svg", tag)
    : document.createElement(tag);
  for (const [name, value] of Object.entries(attributes)) {
    if (typeof value === "function") element.addEventListener(name, value);
    else if (value === true) element.setAttribute(name, "");
    else if (value !== false && value != null) element.setAttribute(name, value);
  }
  for (const node of asNodes(children)) element.append(node);
  return element;
}

function asNodes(children) {
  return children.flat(Infinity).filter((child) => child != null)
    .map((child) => (child instanceof Node ? child : document.createTextNode(child)));
}

/** Gives `element` these children, and changes only what differs. Focus, selection and scroll positions stay.
 *
 * Children must have no event listeners, because an element that stays keeps its own.
 */
export function update(element, ...children) {
  const fresh = asNodes(children);
  const present = [...element.childNodes];
  for (const extra of present.slice(fresh.length)) extra.remove();
  fresh.forEach((node, index) => {
    const old = present[index];
    if (old === undefined) element.append(node);
    else if (old.nodeName !== node.nodeName) old.replaceWith(node);
    else if (old.nodeType === Node.TEXT_NODE) {
      if (old.data !== node.data) old.data = node.data;
    } else if (!old.isEqualNode(node)) {
      copyAttributes(old, node);
      update(old, ...node.childNodes);
    }
  });
}

function copyAttributes(old, node) {
  for (const name of old.getAttributeNames()) if (!node.hasAttribute(name)) old.removeAttribute(name);
  for (const { name, value } of node.attributes) if (old.getAttribute(name) !== value) old.setAttribute(name, value);
}
