//! Encodings, URLs and collation.

use std::cell::RefCell;

use data_encoding::{BASE64, BASE64_NOPAD, BASE64URL_NOPAD, HEXLOWER, HEXLOWER_PERMISSIVE};
use encoding_rs::{Decoder, DecoderResult, Encoding};
use icu_collator::{
    Collator, CollatorBorrowed,
    options::{AlternateHandling, CaseLevel, CollatorOptions, Strength},
};
use rquickjs::{TypedArray, convert::List};
use url::{Url, form_urlencoded, quirks};

use crate::binding::{Bytes, Fallible, Handle, Input, Object, Text, export, unless_detached};

thread_local! {
    static LENIENT_BASE64: data_encoding::Encoding = {
        let mut specification = BASE64_NOPAD.specification();
        specification.check_trailing_bits = false;
        (specification.translate.from, specification.translate.to) = ("-_".into(), "+/".into());
        specification.encoding().expect("it is a valid variant")
    };
}

pub fn install(host: &Object) {
    export!(host, encode(text: Text, encoding: String) { Bytes(encode(text.0, &encoding)?) });
    export!(host, encodeInto(text: Text, target: TypedArray<'static, u8>) { List(encode_into(&text.0, &target)) });
    export!(host, decode(bytes: Input, encoding: String) { decode(&bytes, &encoding) });
    export!(host, byteLength(text: Input) { text.len() });
    export!(host, find(bytes: Input, part: Input) { memchr::memmem::find(&bytes, &part).map_or(-1, |at| at as i32) });
    export!(host, compare(left: Input, right: Input) { left.cmp(&right) as i8 });
    export!(host, decoder(label: Input, keeps_mark: bool) {
        Encoding::for_label_no_replacement(&label).map(|found| {
            let decoder = if keeps_mark { found.new_decoder_without_bom_handling() } else { found.new_decoder_with_bom_removal() };
            List((found.name().to_lowercase(), Handle::new(RefCell::new(decoder))))
        })
    });
    export!(host, decodePart(decoder: Handle<RefCell<Decoder>>, bytes: Input, is_last: bool, is_fatal: bool) {
        decode_part(&mut decoder.borrow_mut(), &bytes, is_last, is_fatal)
    });
    export!(host, parseUrl(text: Text, base: Option<Text>) {
        base.map_or_else(|| Url::parse(&text.0), |base| Url::parse(&base.0)?.join(&text.0)).ok().as_ref().map(url_parts)
    });
    export!(host, normalizeUrl(text: Text) { Url::parse(&text.0).ok().map(String::from) });
    export!(host, isHeaderValue(text: Text) { text.0.chars().all(|letter| matches!(letter, '\t' | ' '..='~' | '\u{80}'..='\u{ff}')) });
    export!(host, changeUrl(href: String, part: String, value: Text) { url_parts(&changed(Url::parse(&href)?, &part, &value.0)) });
    export!(host, parseQuery(text: Input) { form_urlencoded::parse(&text).into_owned().map(List).collect::<Vec<_>>() });
    export!(host, escapeQuery(text: Input) { form_urlencoded::byte_serialize(&text).collect::<String>() });
    export!(host, collator(locale: String, sensitivity: String, ignores_punctuation: bool) {
        Handle::new(collator(&locale, &sensitivity, ignores_punctuation)?)
    });
    export!(host, collate(collator: Handle<CollatorBorrowed<'static>>, left: Text, right: Text) { collator.compare(&left.0, &right.0) as i8 });
}

pub fn from_latin1(bytes: &[u8]) -> String {
    encoding_rs::mem::decode_latin1(bytes).into_owned()
}

pub fn to_latin1(text: String) -> Vec<u8> {
    if text.is_ascii() { text.into_bytes() } else { text.encode_utf16().map(|unit| unit as u8).collect() }
}

/// As Node.js: hex ends at the first other character, and base64 skips those.
fn encode(text: String, encoding: &str) -> Fallible<Vec<u8>> {
    Ok(match encoding {
        "latin1" => to_latin1(text),
        "hex" => HEXLOWER_PERMISSIVE.decode(&text.as_bytes()[..text.bytes().take_while(u8::is_ascii_hexdigit).count() & !1])?,
        "base64" | "base64url" => {
            let is_digit = |byte: &u8| byte.is_ascii_alphanumeric() || b"+/-_".contains(byte);
            let digits: Vec<u8> = text.bytes().take_while(|byte| *byte != b'=').filter(is_digit).collect();
            LENIENT_BASE64.with(|base64| base64.decode(&digits[..digits.len() - usize::from(digits.len() % 4 == 1)]))?
        }
        _ => text.into_bytes(),
    })
}

/// Returns the UTF-16 code units that were read, and the bytes that were written.
fn encode_into(text: &str, target: &TypedArray<'_, u8>) -> (usize, usize) {
    let Some(mut room) = unless_detached(target.ctx(), target.as_raw()) else { return (0, 0) };
    let fitting = &text[..text.floor_char_boundary(room.len())];
    // SAFETY: only JavaScript uses or detaches the buffer, and none runs during the borrow. The text is a copy.
    let room = unsafe { room.as_mut() };
    room[..fitting.len()].copy_from_slice(fitting.as_bytes());
    (if fitting.is_ascii() { fitting.len() } else { fitting.encode_utf16().count() }, fitting.len())
}

fn decode(bytes: &[u8], encoding: &str) -> String {
    match encoding {
        "latin1" => from_latin1(bytes),
        "hex" => to_digits(&HEXLOWER, bytes),
        "base64" => to_digits(&BASE64, bytes),
        "base64url" => to_digits(&BASE64URL_NOPAD, bytes),
        _ => encoding_rs::UTF_8.decode_without_bom_handling(bytes).0.into_owned(),
    }
}

fn to_digits(digits: &data_encoding::Encoding, bytes: &[u8]) -> String {
    // With 32 bits, the library takes less than 8 MiB at a time. A multiple of three bytes needs no padding.
    const PIECE_BYTES: usize = 3 << 20;
    let mut text = String::with_capacity(bytes.chunks(PIECE_BYTES).map(|piece| digits.encode_len(piece.len())).sum());
    bytes.chunks(PIECE_BYTES).for_each(|piece| digits.encode_append(piece, &mut text));
    text
}

fn decode_part(decoder: &mut Decoder, bytes: &[u8], is_last: bool, is_fatal: bool) -> Option<String> {
    let mut text = String::with_capacity(decoder.max_utf8_buffer_length(bytes.len())?);
    if is_fatal {
        return (decoder.decode_to_string_without_replacement(bytes, &mut text, is_last).0 == DecoderResult::InputEmpty).then_some(text);
    }
    let _ = decoder.decode_to_string(bytes, &mut text, is_last);
    Some(text)
}

fn url_parts(url: &Url) -> Vec<String> {
    use quirks::{hash, host, hostname, href, password, pathname, port, protocol, search, username};
    let parts = [href, protocol, username, password, host, hostname, port, pathname, search, hash];
    parts.iter().map(|part| part(url).to_owned()).chain([quirks::origin(url)]).collect()
}

/// The standard ignores a value that does not fit.
fn changed(mut url: Url, part: &str, value: &str) -> Url {
    match part {
        "protocol" => _ = quirks::set_protocol(&mut url, value),
        "username" => _ = quirks::set_username(&mut url, value),
        "password" => _ = quirks::set_password(&mut url, value),
        "host" => _ = quirks::set_host(&mut url, value),
        "hostname" => _ = quirks::set_hostname(&mut url, value),
        "port" => _ = quirks::set_port(&mut url, value),
        "pathname" => quirks::set_pathname(&mut url, value),
        "search" => quirks::set_search(&mut url, value),
        _ => quirks::set_hash(&mut url, value),
    }
    url
}

fn collator(locale: &str, sensitivity: &str, ignores_punctuation: bool) -> Fallible<CollatorBorrowed<'static>> {
    let mut options = CollatorOptions::default();
    options.strength = Some(match sensitivity {
        "base" | "case" => Strength::Primary,
        "accent" => Strength::Secondary,
        _ => Strength::Tertiary,
    });
    options.case_level = (sensitivity == "case").then_some(CaseLevel::On);
    options.alternate_handling = ignores_punctuation.then_some(AlternateHandling::Shifted);
    Ok(Collator::try_new(locale.parse::<icu_locale_core::Locale>()?.into(), options)?)
}
