"""`compiler.py SETTINGS ARGUMENT...` is the `cc` of a build backend. It turns a command for this machine into one for WebAssembly."""

import json
import os
import re
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

# Options for a processor, an operating system or a debugger. Warnings are not errors, because authors have not seen those of this target.
FOR_THE_HOST = re.compile(r"-m.*|-g.*|-pthread|-Werror|-Wl,.*|-f(stack-|cf-|lto|openmp|profile|no-plt).*|-l(rt|util)|-bundle|-shared")
WITH_VALUE_FOR_THE_HOST = ("-arch", "-framework", "-isysroot", "-undefined")
SEARCH_OPTIONS = ("-I", "-L", "-isystem")

# In LLVM's text form: the head of a function, and an entry of the tables of methods and of attributes.
FUNCTION = re.compile(r"^(?:define|declare) [^@\n]*?\b(ptr|i32) @([\w.$]+)\((.*?)\)(?: [^()\n]*(?:\([^()\n]*\)[^()\n]*)*)?$", re.MULTILINE)
METHOD = re.compile(r"(%struct\.PyMethodDef \{ ptr [^,]+, ptr )@([\w.$]+)(, i32 (\d+),)")
ATTRIBUTE = re.compile(r"(%struct\.PyGetSetDef \{ ptr [^,]+, ptr )([^,]+), ptr ([^,]+),")
METH_KEYWORDS, METH_FASTCALL, METH_METHOD = 0x2, 0x80, 0x200


def for_webassembly(arguments: Sequence[str], work: str) -> list[str]:
    """Directories outside `work` have the headers and libraries of this machine, including those of its Python."""
    kept = []
    remaining = iter(arguments)
    for argument in remaining:
        if option := next(filter(argument.startswith, SEARCH_OPTIONS), None):
            directory = argument.removeprefix(option) or next(remaining)
            if not os.path.isabs(directory) or Path(directory).is_relative_to(work):
                kept.append(option + directory)
        elif argument in WITH_VALUE_FOR_THE_HOST:
            next(remaining)
        elif not FOR_THE_HOST.fullmatch(argument):
            kept.append(argument)
    return kept


def with_exact_signatures(code: str) -> str:
    """Puts an adapter before each method, getter or setter that does not have as many parameters as CPython passes.

    C extensions often omit an unused last parameter. Processors tolerate that, but WebAssembly traps.
    """
    functions = {name: (result, parameter_types(text)) for result, name, text in FUNCTION.findall(code) if "..." not in text}
    adapters: dict[str, str] = {}

    def adapted(reference: str, count: int) -> str:
        result, types = functions.get(reference[1:], ("", None))
        if types is None or len(types) == count:
            return reference
        name = f"{reference}.with{count}"
        given = [f"{kind} %a{at}" for at, kind in enumerate([*types, *["ptr"] * count][:count])]
        passed = [*given[: len(types)], *(f"{kind} zeroinitializer" for kind in types[count:])]
        body = f"%result = call {result} {reference}({', '.join(passed)})\n  ret {result} %result"
        adapters[name] = f"define internal {result} {name}({', '.join(given)}) {{\n  {body}\n}}\n"
        return name

    def method(entry: re.Match[str]) -> str:
        count = 2 + sum(bool(int(entry[4]) & flag) for flag in (METH_KEYWORDS, METH_FASTCALL, METH_METHOD))
        return entry[1] + adapted(f"@{entry[2]}", count) + entry[3]

    code = METHOD.sub(method, code)
    code = ATTRIBUTE.sub(lambda entry: f"{entry[1]}{adapted(entry[2], 2)}, ptr {adapted(entry[3], 3)},", code)
    return code + "".join(adapters.values())


def parameter_types(parameters: str) -> list[str]:
    while (plain := re.sub(r"\([^()]*\)", "", parameters)) != parameters:
        parameters = plain
    return [parameter.split()[0] for parameter in plain.split(",") if parameter]


def compile_object(compiler: Sequence[str], arguments: Sequence[str], output: str) -> int:
    text = Path(f"{output}.ll")
    done = subprocess.run([*compiler, *arguments, "-S", "-emit-llvm", "-o", text], stderr=subprocess.PIPE, check=False)
    # In one piece, because backends run several compilers at once.
    sys.stderr.buffer.write(done.stderr)
    if done.returncode:
        return done.returncode
    text.write_text(with_exact_signatures(text.read_text("latin-1")), "latin-1")
    level = [argument for argument in arguments if argument.startswith("-O")]
    return subprocess.call([*compiler, *level, "-Qunused-arguments", "-w", "-Xclang", "-disable-llvm-passes", "-c", text, "-o", output])


def main() -> int:
    settings = json.loads(Path(sys.argv[1]).read_bytes())
    given = sys.argv[2:]
    arguments = for_webassembly(given, settings["work"])
    if sources := [argument for argument in arguments if argument.endswith((".cc", ".cpp", ".cxx"))]:
        sys.exit(f"{sources[0]}:1:1: error: C++ is not supported")
    if "-o" not in arguments or "-E" in arguments:
        return subprocess.call([*settings["compiler"], *arguments])
    at = arguments.index("-o")
    output, others = arguments[at + 1], arguments[:at] + arguments[at + 2 :]
    if "-c" in arguments:
        return compile_object(settings["compiler"], [argument for argument in others if argument != "-c"], output)
    if "-shared" not in given:
        sys.exit("only extension modules can be linked, not programs")
    inputs = [argument for argument in others if not argument.startswith("-") or argument.startswith(("-l", "-L"))]
    entry = f"--export-if-defined=PyInit_{Path(output).name.partition('.')[0]}"
    return subprocess.call([*settings["linker"], *inputs, *settings["libraries"], entry, "-o", output])


if __name__ == "__main__":
    sys.exit(main())
