//! A path as a lenient component reads it. Routes keep `%2F` inside its element, but a site and many frameworks decode it, so
//! `/admin%2Fkeys` would pass the route `/` and be answered as `/admin/keys`. Pure.

use icu_normalizer::ComposingNormalizerBorrowed;
use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, utf8_percent_encode};

/// What the path of a route has only as an escape.
const ESCAPED: &AsciiSet = &CONTROLS.add(b' ').add(b'%').add(b'?').add(b'#');

/// Whether readers may disagree about `path`.
pub(crate) fn is_ambiguous(path: &str) -> bool {
    path.bytes().any(|byte| matches!(byte, b'%' | b'\\' | 0x80..))
}

/// `path` with all escapes decoded, `\` as `/` and composed characters, in the form of a route's path.
pub(crate) fn decoded(path: &str) -> String {
    let text = percent_decode_str(path).decode_utf8_lossy().replace('\\', "/");
    let composed = ComposingNormalizerBorrowed::new_nfc().normalize(&text);
    let elements = composed.split_inclusive('/').enumerate().filter(|(index, element)| *index == 0 || *element != "/");
    elements.flat_map(|(_, element)| utf8_percent_encode(element, ESCAPED)).collect()
}
