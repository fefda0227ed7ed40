import os
import sys
import unittest
from pathlib import Path
from unittest import mock

# A new file in src/ would start a build.
sys.dont_write_bytecode = True
sys.path.insert(0, str(Path(__file__).parent.parent / "src"))

import app
import host


class AppTest(unittest.TestCase):
    @mock.patch.dict(os.environ, GREETING="Moin")
    def test_greets_by_name(self):
        self.assertEqual(app.route("POST", "/", b'{"name": "Ada"}'), ("200 OK", {"message": "Moin, Ada!"}))

    @mock.patch("host.fetch", return_value=host.Response(200, [], b"7"))
    def test_counts_visits_in_the_store(self, _fetch):
        self.assertEqual(app.route("POST", "/visits", b""), ("200 OK", {"visits": 7}))
