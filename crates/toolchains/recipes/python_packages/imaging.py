"""The image formats of Pillow: zlib for PNG, libjpeg-turbo and libwebp."""

import re
import shutil
from pathlib import Path

from ..workshop import write_if_changed
from .c_libraries import SOURCES, Toolchain

ZLIB = ("libz-sys", "1.1.33", "fee3f59f4321dab0c78d828942e7aa09d0bd8ad6e78a501977e6bf3d02938045")
JPEG = ("turbojpeg-sys", "1.2.0", "49b5a974bc59382d35927e3a07eef2ba9a24fe7227cefe52ec44b508e1b90f86")
WEBP = ("libwebp-sys", "0.14.5", "e9f5fb44f18054c7f3ceaab5c75ee33077edc79a25de3420eb8d7efda7b3de0e")

# libjpeg reports an error with `longjmp`, which needs the exceptions of WebAssembly.
LONGJMP_FLAGS = ("-mexception-handling", "-mllvm", "-wasm-enable-sjlj", "-mllvm", "-wasm-use-legacy-eh=false")
LONGJMP_RUNTIME = "lib/libc/wasi/libc-top-half/musl/src/setjmp/wasm32/rt.c"
LONGJMP_TAG = SOURCES / "longjmp.c"

JPEG_SETTINGS = {
    "BUILD": "0",
    "CMAKE_PROJECT_NAME": "libjpeg-turbo",
    "COPYRIGHT_YEAR": "1991-2024",
    "HIDDEN": '__attribute__((visibility("hidden")))',
    "INLINE": "__inline__ __attribute__((always_inline))",
    "JPEG_LIB_VERSION": "62",
    "LIBJPEG_TURBO_VERSION_NUMBER": "3001000",
    "SIZE_T": "4",
    "THREAD_LOCAL": "",
    "VERSION": "3.1.0",
}
JPEG_FEATURES = "C_ARITH_CODING_SUPPORTED|D_ARITH_CODING_SUPPORTED|HAVE_BUILTIN_CTZL"

# The variants of libwebp's functions for other processors.
WEBP_FOREIGN = re.compile(r"_(avx2|mips\w*|msa|neon|sse\d+)\.c$")


def build(tools: Toolchain) -> Path:
    def fill(result: Path) -> None:
        for library in (zlib, jpeg, webp):
            library(tools, result)

    return tools.library("imaging", [Path(__file__), LONGJMP_TAG], fill)


def zlib(tools: Toolchain, result: Path) -> None:
    source = tools.rust.crate(*ZLIB) / "src/zlib"
    tools.archive(result / "lib/libz.a", [file for file in sorted(source.glob("*.c")) if not file.name.startswith("gz")], ["-O2"])
    for name in ("zconf.h", "zlib.h"):
        shutil.copy(source / name, result / "include")
    shutil.copyfile(source / "LICENSE", result / "licenses/zlib.txt")


def jpeg(tools: Toolchain, result: Path) -> None:
    source = tools.rust.crate(*JPEG) / "libjpeg-turbo"
    for name in ("jconfig.h", "jconfigint.h", "jversion.h"):
        text = re.sub(r"@(\w+)@", lambda match: JPEG_SETTINGS[match[1]], (source / f"src/{name}.in").read_text("utf-8"))
        text = re.sub(rf"#cmakedefine (?={JPEG_FEATURES})", "#define ", text)
        write_if_changed(result / "include" / name, re.sub("#cmakedefine .*", "", text))
    for name in ("jerror.h", "jmorecfg.h", "jpeglib.h"):
        shutil.copy(source / "src" / name, result / "include")
    # Each list also has the files of the lists before it, which are compiled once for each precision.
    lists = re.findall(r"^set\(JPEG(?:16|12|)_SOURCES ([^)]*)\)", (source / "CMakeLists.txt").read_text("utf-8"), re.MULTILINE)
    files: list[Path] = []
    objects = []
    for bits, listed in zip((16, 12, 8), [*lists[:2], f"{lists[2]} src/jaricom.c src/jcarith.c src/jdarith.c"], strict=True):
        files += [source / name for name in listed.split() if name.endswith(".c")]
        objects += tools.compile(files, ["-O2", f"-DBITS_IN_JSAMPLE={bits}", f"-I{result}/include"], result / f"objects/{bits}")
    objects += tools.compile([tools.zig.directory / LONGJMP_RUNTIME, LONGJMP_TAG], ["-O2", *LONGJMP_FLAGS], result / "objects/longjmp")
    tools.shop.run(tools.zig.ar, "--format=gnu", "qcsD", result / "lib/libjpeg.a", *objects)
    shutil.rmtree(result / "objects")
    (result / "licenses/libjpeg-turbo.txt").write_bytes(b"\n".join((source / name).read_bytes() for name in ("LICENSE.md", "README.ijg")))


def webp(tools: Toolchain, result: Path) -> None:
    source = tools.rust.crate(*WEBP) / "vendor"
    parts = {"webp": ("sharpyuv", "src/dec", "src/dsp", "src/enc", "src/utils"), "webpdemux": ("src/demux",), "webpmux": ("src/mux",)}
    for name, directories in parts.items():
        files = [file for directory in directories for file in sorted((source / directory).glob("*.c"))]
        portable = [file for file in files if file.parent.name == "sharpyuv" or not WEBP_FOREIGN.search(file.name)]
        tools.archive(result / f"lib/lib{name}.a", portable, ["-O2", f"-I{source}"])
    shutil.copytree(source / "src/webp", result / "include/webp")
    (result / "licenses/libwebp.txt").write_bytes(b"\n".join((source / name).read_bytes() for name in ("COPYING", "PATENTS")))
