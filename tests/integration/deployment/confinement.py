"""Executes a command as systemd would for a unit. ``units.py`` runs this file as root, in a new mount namespace.

The argument is a JSON object with the unit's ``settings``, the ``command``, more ``environment``, the call ``filters``,
and the folders that stay ``visible``. Only the standard library is used, so that it starts quickly.
"""

import ctypes
import json
import os
import pwd
import resource
import shlex
import stat
import sys
from pathlib import Path

DIRECTORIES = {"StateDirectory": "/var/lib", "LogsDirectory": "/var/log", "RuntimeDirectory": "/run"}
PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
DEVICES = "null", "zero", "full", "random", "urandom", "shm"

MS_BIND_RECURSIVELY = 0x5000
MOUNT_SETATTR, AT_FDCWD, AT_RECURSIVE, MOUNT_ATTR_RDONLY = 442, -100, 0x8000, 1
PR_CAPBSET_DROP, PR_SET_NO_NEW_PRIVS = 24, 38
SCMP_CMP_EQ = 4

libc = ctypes.CDLL(None, use_errno=True)


def checked(result, what):
    if result != 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()), str(what))


def bind(source, target):
    checked(libc.mount(os.fsencode(source), os.fsencode(target), None, MS_BIND_RECURSIVELY, None), target)


def cover(folder, mode, visible):
    """Mounts an empty file system on a folder. Those of the ``visible`` paths that are in it stay."""
    kept = {path: os.open(path, os.O_PATH) for path in sorted(visible) if path.is_relative_to(folder)}
    checked(libc.mount(b"tmpfs", os.fsencode(folder), b"tmpfs", 0, b"mode=%o" % mode), folder)
    for path, fd in kept.items():
        if stat.S_ISDIR(os.fstat(fd).st_mode):
            path.mkdir(parents=True, exist_ok=True)
        else:
            path.touch()
        bind(f"/proc/self/fd/{fd}", path)
        os.close(fd)


def uncover(visible):
    """Lets all users reach these folders, such as a Python in the home directory of root."""
    for path in visible:
        closed = [each for each in path.parents if not each.stat().st_mode & stat.S_IXOTH]
        if closed:
            cover(closed[-1], 0o755, visible)


def set_read_only(path, is_read_only):
    change = (MOUNT_ATTR_RDONLY, 0) if is_read_only else (0, MOUNT_ATTR_RDONLY)
    attributes = (ctypes.c_uint64 * 4)(*change)
    size = ctypes.c_size_t(ctypes.sizeof(attributes))
    checked(libc.syscall(MOUNT_SETATTR, AT_FDCWD, os.fsencode(path), AT_RECURSIVE, attributes, size), path)


def make_directories(settings, user):
    """Yields the directories that belong to the service."""
    for setting, parent in DIRECTORIES.items():
        for name in " ".join(settings.get(setting, ())).split():
            path = Path(parent, name)
            path.mkdir(parents=True, exist_ok=True)
            path.chmod(int(settings.get(f"{setting}Mode", ["755"])[-1], 8))
            # systemd looks at the content only if the directory itself has another owner.
            if (path.stat().st_uid, path.stat().st_gid) != (user.pw_uid, user.pw_gid):
                for each in (path, *path.rglob("*")):
                    os.lchown(each, user.pw_uid, user.pw_gid)
            yield path


def arrange_files(settings, user, visible):
    writable = [*make_directories(settings, user), Path("/dev"), Path("/proc")]
    if "ProtectHome" in settings:
        for folder in filter(os.path.isdir, ("/home", "/root", "/run/user")):
            cover(folder, 0o755, visible)
    if "PrivateTmp" in settings:
        for folder in ("/tmp", "/var/tmp"):
            cover(folder, 0o1777, visible)
            writable.append(folder)
    if "PrivateDevices" in settings:
        cover("/dev", 0o755, [Path("/dev", name) for name in DEVICES])
        os.symlink("/proc/self/fd", "/dev/fd")
    uncover(visible)
    if "ProtectSystem" in settings:
        set_read_only("/", True)
        for folder in writable:
            bind(folder, folder)
            set_read_only(folder, False)


def environment_of(settings, user):
    words = [word for line in settings.get("Environment", ()) for word in shlex.split(line)]
    for name in settings.get("EnvironmentFile", ()):
        file = Path(name.removeprefix("-"))
        if file.exists() or not name.startswith("-"):
            lines = [line.strip() for line in file.read_text().splitlines()]
            words += [" ".join(shlex.split(line)) for line in lines if line and line[0] not in "#;"]
    given = {"PATH": PATH, "HOME": user.pw_dir, "USER": user.pw_name, "LOGNAME": user.pw_name}
    return given | dict(word.split("=", 1) for word in words)


def become(user, settings):
    if "LimitNOFILE" in settings:
        # A container may not let root raise the hard limit. systemd then takes that one, too.
        limit = min(int(settings["LimitNOFILE"][-1]), resource.getrlimit(resource.RLIMIT_NOFILE)[1])
        resource.setrlimit(resource.RLIMIT_NOFILE, (limit, limit))
    if "CapabilityBoundingSet" in settings:
        for capability in range(int(Path("/proc/sys/kernel/cap_last_cap").read_text()) + 1):
            checked(libc.prctl(PR_CAPBSET_DROP, capability, 0, 0, 0), "capabilities")
    os.initgroups(user.pw_name, user.pw_gid)
    os.setgid(user.pw_gid)
    os.setuid(user.pw_uid)
    if "NoNewPrivileges" in settings:
        checked(libc.prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0), "NoNewPrivileges")
    os.umask(int(settings.get("UMask", ["022"])[-1], 8))
    os.chdir(settings.get("WorkingDirectory", ["/"])[-1])


def load_filter(seccomp, otherwise, action, calls):
    """``calls`` has names, or pairs of a name and the first argument to which the action applies."""
    seccomp.seccomp_init.restype = ctypes.c_void_p
    context = ctypes.c_void_p(seccomp.seccomp_init(ctypes.c_uint32(otherwise)))
    for call in calls:
        name, *first = [call] if isinstance(call, str) else call
        number = seccomp.seccomp_syscall_resolve_name(name.encode())
        if number >= 0:  # otherwise a call of another architecture
            # struct scmp_arg_cmp: number of the argument and operator, then two operands
            comparison = (ctypes.c_uint64 * 3)(SCMP_CMP_EQ << 32, *first)
            added = seccomp.seccomp_rule_add_array(
                context, ctypes.c_uint32(action), number, len(first), comparison
            )
            checked(added, name)
    checked(seccomp.seccomp_load(context), "the filter of system calls")


def execute(settings, command, environment, filters, visible):
    os.umask(0o022)
    seccomp = ctypes.CDLL("libseccomp.so.2")
    user = pwd.getpwnam(settings.get("User", ["root"])[-1])
    environment |= environment_of(settings, user)
    arrange_files(settings, user, [Path(each) for each in visible])
    become(user, settings)
    for each in filters:
        load_filter(seccomp, *each)
    os.execve(command[0], command, environment)


if __name__ == "__main__":
    execute(**json.loads(sys.argv[1]))
