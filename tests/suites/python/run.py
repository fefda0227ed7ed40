"""Runs one test module of CPython, natively or in a Job: `run.py MODULE FIRST`. It prints `@ NUMBER OUTCOME ID DETAIL` for each test.

A test can end or block the interpreter. The caller then starts again with the next number as `FIRST`.
"""

import os
import sys
import tempfile
import traceback
import unittest

# Tests replace `sys.stdout`, and the functions of `os`.
write = os.write


def say(*words):
    write(1, ("\n@ " + " ".join(map(str, words)).replace("\n", " ")[:1000] + "\n").encode(errors="backslashreplace"))


def flattened(suite):
    for member in suite:
        yield from flattened(member) if isinstance(member, unittest.TestSuite) else [member]


class Result(unittest.TestResult):
    def __init__(self, numbers):
        super().__init__()
        self.numbers = numbers
        self.outcome = None

    def startTest(self, test):
        self.outcome = ("passed", "")
        say(self.numbers.get(id(test), 0), "crashed", test.id())

    def stopTest(self, test):
        say(self.numbers.get(id(test), 0), self.outcome[0], test.id(), self.outcome[1])

    def addSkip(self, test, reason):
        self.outcome = ("skipped", reason)

    def addError(self, test, failure):
        frames = [frame for frame in traceback.extract_tb(failure[2]) if "/test/" in frame.filename]
        place = f"line {frames[-1].lineno}" if frames else ""
        self.outcome = ("failed", f"{place} {failure[0].__name__}: {failure[1]}")

    addFailure = addError

    def addSubTest(self, test, subtest, failure):
        if failure:
            self.addError(test, failure)


def main():
    name, first = sys.argv[1], int(sys.argv[2])
    sys.path.insert(0, os.path.abspath("suite"))
    # Only `regrtest` denies tests the network and large files by default.
    support = __import__("test.support").support
    support.use_resources = []
    # The suite assumes that WASI has no sockets, and would skip asyncio and the HTTP clients.
    support.has_socket_support = True
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as directory:
        os.chdir(directory)
        tests = list(flattened(unittest.defaultTestLoader.loadTestsFromName(f"test.{name}")))
        unittest.TestSuite(tests[first:]).run(Result({id(test): number for number, test in enumerate(tests)}))
        os.chdir("/")


main()
