"""`write DIRECTORY` writes image archives with unusual layers. `describe ROOT` prints a tree for comparison."""
import hashlib, io, json, os, platform, random, stat, struct, subprocess, sys, tarfile, tempfile

ARCHITECTURE = {"x86_64": "amd64", "aarch64": "arm64"}[platform.machine()]


def archive(entries, format=tarfile.PAX_FORMAT):
    out = io.BytesIO()
    with tarfile.open(fileobj=out, mode="w", format=format) as tar:
        for name, data, fields in entries:
            info = tarfile.TarInfo(name)
            info.size, info.mtime = len(data), 1700000000
            for field, value in fields.items():
                setattr(info, field, value)
            tar.addfile(info, io.BytesIO(data))
    return out.getvalue()


def directory(name, **fields):
    return name, b"", {"type": tarfile.DIRTYPE, "mode": 0o755, **fields}


def file(name, **fields):
    return name, name.encode(), fields


def link(name, target, kind=tarfile.SYMTYPE):
    return name, b"", {"type": kind, "linkname": target}


def xattrs(values):
    return {"pax_headers": {"SCHILY.xattr." + key: value for key, value in values.items()}}


def sparse():
    with tempfile.TemporaryDirectory() as root:
        with open(root + "/sparse", "wb") as out:
            out.seek(1 << 20)
            out.write(b"data")
        return subprocess.check_output(["tar", "-C", root, "--sparse", "--format=pax", "-cf", "-", "sparse"])


def fixed():
    capability = struct.pack("<5I", 0x02000001, 0x0A, 0, 0, 0).decode()
    base = archive([directory("tmp", mode=0o1777), directory("run"), directory("home"),
                    directory("home/app", mode=0o750, uid=1000, gid=50, **xattrs({"user.a": "1"}))])
    yield "parents", [base, archive([file("tmp/a"), file("home/app/new/b")]), archive([file("home/app/c")])]
    yield "newline", [base, archive([file("n" * 200, uid=3000000, mtime=1700000000.5,
                                          **xattrs({"security.capability": capability, "user.b": "\n\n"}))])]
    yield "gnu", [base, archive([file("d/" + "n" * 200, uid=3000000), link("l", "t" * 200)], tarfile.GNU_FORMAT)]
    yield "paths", [base, archive([file("/absolute"), file("./a//b"), file("a/../c"), link("h", "/c", tarfile.LNKTYPE)])]
    yield "dangling", [base, archive([link("var/run", "../run"), file("var/run/pid")])]
    yield "special", [base, archive([("fifo", b"", {"type": tarfile.FIFOTYPE}), file("setuid", mode=0o6755, uid=7),
                                     ("null", b"", {"type": tarfile.CHRTYPE, "devmajor": 1, "devminor": 3})])]
    yield "unterminated", [base, archive([file("last")]).rstrip(b"\0")]
    yield "repeated", [base, archive([file("a")]), archive([file(".wh.a")]), archive([file("a")]), archive([])]
    yield "sparse", [base, sparse()]


def generated(seed):
    rng = random.Random(seed)

    def entry(whiteouts):
        parent = "".join(rng.choice("ab") + "/" for _ in range(rng.randrange(3)))
        fields = {"mode": rng.choice([0o700, 0o755, 0o1777]), "uid": rng.randrange(4), **xattrs({"user.n": str(rng.random())})}
        choices = [directory(parent + rng.choice("ab"), **fields), file(parent + rng.choice("fg"), **fields),
                   (parent + ".wh." + rng.choice("abf"), b"", {}), (parent + "a/.wh..wh..opq", b"", {})]
        return rng.choices(choices, [8, 8, whiteouts, whiteouts])[0]

    # In the lowest layer, containerd lets a whiteout remove that layer's own files, against the OCI specification.
    return [archive([entry(whiteouts) for _ in range(5)]) for whiteouts in (0, 1, 1, 1)]


def write(root):
    for name, layers in [*fixed(), *((f"random-{seed}", generated(seed)) for seed in range(40))]:
        digests = ["sha256:" + hashlib.sha256(layer).hexdigest() for layer in layers]
        config = {"architecture": ARCHITECTURE, "os": "linux", "rootfs": {"type": "layers", "diff_ids": digests}}
        files = {f"{number}.tar": layer for number, layer in enumerate(layers)}
        manifest = [{"Config": "config.json", "RepoTags": [f"localhost/{name}:1"], "Layers": list(files)}]
        files.update({"config.json": json.dumps(config).encode(), "manifest.json": json.dumps(manifest).encode()})
        with open(f"{root}/{name}.tar", "wb") as out:
            out.write(archive([(path, data, {}) for path, data in files.items()]))


def describe(path):
    for name in sorted(os.listdir(path)):
        entry = os.path.join(path, name)
        if not os.path.lexists(entry):  # overlayfs lists a whiteout in a directory that only one layer has
            continue
        info = os.lstat(entry)
        names = sorted(key for key in os.listxattr(entry, follow_symlinks=False) if not key.startswith("trusted."))
        facts = [entry, stat.filemode(info.st_mode), info.st_uid, info.st_gid, [(key, os.getxattr(entry, key)) for key in names]]
        if stat.S_ISDIR(info.st_mode):
            describe(entry)
        else:
            facts += [info.st_mtime_ns, info.st_nlink, info.st_rdev]
        if stat.S_ISLNK(info.st_mode):
            facts.append(os.readlink(entry))
        if stat.S_ISREG(info.st_mode):
            with open(entry, "rb") as contents:
                facts.append(hashlib.sha256(contents.read()).hexdigest())
        print(*facts)


if sys.argv[1] == "write":
    write(sys.argv[2])
else:
    os.chdir(sys.argv[2])
    describe(".")
