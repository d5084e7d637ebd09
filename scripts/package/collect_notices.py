"""collect_notices.py TRIPLE C_COMPILER: prints the licence texts of all that is linked into the static programs."""

import html
import json
import re
import shutil
import subprocess
import sys
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import NamedTuple

PROGRAMS = ("ottla", "ottla-broker", "ottla-coordinator")
NOTICE_FILE = re.compile(r"((un)?licen[cs]e|copying|copyright|notice|authors)(?!.*\.(rs|c|h|py|go)$)", re.IGNORECASE)
INTRODUCTION = """\
Third-party notices for Ottla

Ottla is under the Apache License 2.0. Its programs also contain the components below, though not each program contains
all of them. A text that several components share is printed once.

The GNU C Library is linked statically, under the GNU Lesser General Public License 2.1 or later. To link the programs
with a modified version of it, install that version and run `make clean dist` in Ottla's source."""


class Component(NamedTuple):
    name: str
    licence: str
    source: str
    texts: dict[str, str]  # By the name of their file.


def output(*command: str) -> str:
    return subprocess.check_output(command, text=True).strip()


def read(files: Iterable[Path], directory: Path) -> dict[str, str]:
    return {
        str(file.relative_to(directory)): file.read_text(errors="replace") for file in sorted(files) if file.is_file()
    }


def crates(triple: str) -> Iterator[Component]:
    """The linked crates, with the notices in all their directories, since bundled C code has its own."""
    # `cargo metadata` alone would also count the features that only tests turn on.
    selection = [f"--target={triple}", "--edges=normal,no-proc-macro", *(f"--package={name}" for name in PROGRAMS)]
    tree = output("cargo", "tree", "--locked", "--quiet", "--prefix=none", *selection)
    linked = set(re.findall(r"^(\S+) v(\S+)", tree, re.MULTILINE))
    metadata = output("cargo", "metadata", "--locked", "--quiet", "--format-version=1", f"--filter-platform={triple}")
    packages = {(package["name"], package["version"]): package for package in json.loads(metadata)["packages"]}
    for name, version in sorted(linked):
        package = packages[name, version]
        if package["source"] is None:
            continue  # This crate is Ottla's own.
        directory, licence = Path(package["manifest_path"]).parent, package["license"] or "see below"
        texts = read((file for file in directory.rglob("*") if NOTICE_FILE.match(file.name)), directory)
        if not texts:
            # Unlike the MIT and BSD licences, Apache's text is complete without the name of a copyright holder.
            if "Apache-2.0" not in re.split(" OR |/", licence) or " AND " in licence:
                sys.exit(f"the crate {name} {version} has no licence file, and does not offer Apache-2.0")
            texts = {"authors": "\n".join(package["authors"]), "Apache-2.0": Path("LICENSE").read_text()}
        yield Component(f"{name} {version}", licence, f"https://crates.io/crates/{name}/{version}", texts)


def standard_library() -> Component:
    directory = Path(output("rustc", "--print=sysroot"), "share/doc/rust")
    texts = read([directory / "COPYRIGHT-library.html"], directory)
    for name, page in texts.items():
        texts[name] = re.sub(r"\n\s*\n", "\n\n", html.unescape(re.sub(r"<[^>]*>", "", page)))
    # For the library's own files, that page only names the licences.
    named = "".join(texts.values())
    texts |= read((file for file in directory.glob("licenses/*") if file.stem in named), directory)
    version = output("rustc", "--version").split()[1]
    return Component(
        f"Rust standard library {version}", "MIT OR Apache-2.0", "https://github.com/rust-lang/rust", texts
    )


def system_library(name: str, licence: str, source: str, archive: Path) -> Component:
    """A library of the C compiler, with the notices of the distribution's package that has this archive."""
    share = Path("/usr/share")
    query = ["dpkg-query", "--search", str(archive.resolve())]
    package = (
        subprocess.run(query, capture_output=True, text=True).stdout.split(": ")[0] if shutil.which(query[0]) else ""
    )
    if not package:
        # Elsewhere the texts are under the compiler's prefix, where conda-forge calls libgcc's directory "gcc".
        prefixes = (parent for parent in archive.resolve().parents if (parent / "share/licenses").is_dir())
        share = next(prefixes, Path("/usr")) / "share"
        files = (file for it in {name, name.removeprefix("lib")} for file in share.glob(f"licenses/{it}/*"))
        return Component(name, licence, source, read(files, share))
    texts = read([share / "doc" / package.split(":")[0] / "copyright"], share)
    referred = re.findall(r"common-licenses/[\w.-]*\w", "".join(texts.values()))
    texts |= read((share / file for file in referred), share)
    built_from = output("dpkg-query", "--show", "--showformat=${source:Package} ${source:Version}", package)
    return Component(name, licence, f"{source}, as in the distribution's source package {built_from}", texts)


def main(triple: str, compiler: str) -> None:
    libc, libgcc = (Path(output(compiler, f"-print-file-name={name}")) for name in ("libc.a", "libgcc_eh.a"))
    components = [
        *crates(triple),
        standard_library(),
        system_library("glibc", "LGPL-2.1-or-later", "https://www.gnu.org/software/libc/", libc),
        system_library("libgcc", "GPL-3.0-or-later WITH GCC-exception-3.1", "https://gcc.gnu.org/", libgcc),
    ]
    print(INTRODUCTION)
    printed_as: dict[str, str] = {}
    for name, licence, source, texts in components:
        print(f"\n{'=' * 120}\nComponent: {name}\nLicence: {licence}\nSource: {source}")
        if not texts:
            print(f"left out: the licence text of {name}, since this machine does not have it", file=sys.stderr)
        for file, text in texts.items():
            title = f"{name}: {file}"
            first = printed_as.setdefault(" ".join(text.split()), title)
            print(f"\n--- {title} ---\n")
            print(text.strip("\n") if first == title else f'The text is that of "{first}" above.')


if __name__ == "__main__":
    main(*sys.argv[1:])
