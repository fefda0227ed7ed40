"""lxml, which links C libraries, and nh3 and orjson, which are in Rust."""

import dataclasses
import datetime
import io
import tempfile
import uuid
from pathlib import Path
from typing import Any

import lxml.html
import nh3
import orjson
from lxml import etree, objectify
from lxml.builder import E

from .postgres import failure_of

ORDERS = '<orders xmlns:p="urn:p"><order id="2" p:price="1.5">Größe</order><order id="1" p:price="4">a &amp; b</order></orders>'

STYLESHEET = """<stylesheet version="1.0" xmlns="http://www.w3.org/1999/XSL/Transform" xmlns:p="urn:p" xmlns:s="http://exslt.org/strings">
  <output method="text"/>
  <param name="unit"/>
  <template match="/">
    <for-each select="//order">
      <sort select="@id" data-type="number"/>
      <value-of select="concat(s:tokenize(.)[1], format-number(@p:price, '0.00'), $unit)"/>
    </for-each>
  </template>
</stylesheet>"""

SCHEMA = '<schema xmlns="http://www.w3.org/2001/XMLSchema"><element name="due" type="date"/></schema>'


def probe_xml() -> Any:
    root = etree.fromstring(ORDERS)
    root.append(E.order("new", id="3"))
    functions = {(None, "twice"): lambda _, number: 2 * number}
    return (
        etree.tostring(root, pretty_print=True),
        etree.tostring(root, method="c14n"),
        root.xpath("twice(sum(//@p:price))", namespaces=root.nsmap, extensions=functions),
        root.xpath("//order[r:test(., '^G')]/@id", namespaces={"r": "http://exslt.org/regular-expressions"}),
        [element.get("id") for _, element in etree.iterparse(io.BytesIO(ORDERS.encode()), tag="order")],
        objectify.fromstring("<a><b>1099511627776</b></a>").b + 1,
        str(etree.XSLT(etree.XML(STYLESHEET))(etree.XML(ORDERS), unit="'€'")),
    )


def probe_xml_encodings() -> Any:
    root = E.text("Größe € 日本語 Ж")
    texts = [etree.tostring(root, encoding=name) for name in ("UTF-16", "ISO-8859-1", "windows-1252", "KOI8-R", "Shift_JIS")]
    return texts, [etree.fromstring(text).text for text in texts]


def probe_xml_files() -> Any:
    """libxml2 opens these files itself."""
    with tempfile.TemporaryDirectory() as directory:
        etree.ElementTree(etree.XML(ORDERS)).write(f"{directory}/orders.xml", encoding="UTF-8")
        Path(directory, "all.xml").write_text('<all><include xmlns="http://www.w3.org/2001/XInclude" href="orders.xml"/></all>')
        tree = etree.parse(f"{directory}/all.xml")
        tree.xinclude()
        return etree.tostring(tree), failure_of(lambda: etree.parse(f"{directory}/missing.xml"), "No such file")


def probe_bad_xml() -> Any:
    schema = etree.XMLSchema(etree.XML(SCHEMA))
    entities = "".join(f'<!ENTITY e{at + 1} "{f"&e{at};" * 10}">' for at in range(9))
    return (
        [schema.validate(E.due(text)) for text in ("2040-02-29", "2041-02-29")],
        str(schema.error_log.last_error),
        failure_of(lambda: etree.XML("<a><b></a>"), "Opening and ending tag mismatch: b line 1 and a, line 1, column 11"),
        failure_of(lambda: etree.XML("<a>" * 300), "Excessive depth"),
        failure_of(lambda: etree.XML(f'<!DOCTYPE a [<!ENTITY e0 "text">{entities}]><a>&e9;</a>'), "amplification"),
    )


def probe_html() -> Any:
    page = lxml.html.fromstring("<title>A</title><p class=a>one &euro;<p>two <a href=b?c=1&amp;d>link</a><script>1 < 2</script><br>")
    page.make_links_absolute("https://shop.test/")
    dirty = '<b onclick="a()">Größe<script>a()</script><a href="javascript:a()">a</a><a href="/b" title=c>b</a><table><td>d'
    filtered = nh3.clean(dirty, attributes={"a": {"href", "title"}}, attribute_filter=lambda _, name, value: f"{value}#{name}")
    return lxml.html.tostring(page), page.text_content(), nh3.clean(dirty), nh3.clean_text(dirty), "c#title" in filtered


@dataclasses.dataclass
class Order:
    key: uuid.UUID
    due: datetime.datetime


def probe_orjson() -> Any:
    order = Order(uuid.UUID(int=2**100 + 1), datetime.datetime(2040, 4, 1, 1, 2, 3, 4, datetime.UTC))
    values = {"z": [2**64 - 1, -(2**63), 2**31, 0.1, 1e300, None, True], "Größe \U0001f600": order, "a\n": "text " * 20, "set": {1}}
    text = orjson.dumps(values, default=list, option=orjson.OPT_SORT_KEYS | orjson.OPT_INDENT_2)
    for _ in range(1000):
        assert orjson.dumps(orjson.loads(text), option=orjson.OPT_INDENT_2) == text
    return (
        text,
        orjson.loads(text.decode()),
        failure_of(lambda: orjson.dumps(2**64), "exceeds 64-bit range"),
        failure_of(lambda: orjson.loads('{"a": }'), "line 1 column 7"),
        failure_of(lambda: orjson.loads("[" * 2000 + "]" * 2000), "depth"),
    )
