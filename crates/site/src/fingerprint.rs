//! Whether the name of a file has a hash of its content, as bundlers write it. Browsers keep such a file for a year, so a doubtful
//! name counts as none: a wrong "no" only costs a revalidation.

use crate::media_type::extension;

/// Directories in which frameworks keep nothing else.
const DIRECTORIES: [&str; 3] = ["_next/static/", "_app/immutable/", "_astro/"];

/// What pages load. Documents are linked under their names, whatever these look like.
const ASSETS: [&str; 17] =
    ["js", "mjs", "cjs", "css", "map", "wasm", "woff", "woff2", "ttf", "otf", "svg", "png", "jpg", "jpeg", "gif", "webp", "avif"];

/// The length of the hashes of Vite, Rollup and esbuild, and the least of others.
const HASH_CHARACTERS: usize = 8;

/// Whether the content at `path` never changes.
pub(crate) fn is_fingerprinted(path: &str) -> bool {
    DIRECTORIES.iter().any(|directory| is_below(path, directory))
        || is_asset(path) && (has_hexadecimal_hash(path, true) || short_hash(path).is_some_and(|hash| !is_words(hash)))
}

/// Whether a page of an earlier revision may still load `path`.
pub(crate) fn may_be_fingerprinted(path: &str) -> bool {
    let is_code = || matches!(extension(path), "js" | "mjs" | "css" | "wasm" | "woff" | "woff2");
    // A picture may have been removed so that nobody sees it, so its name must look more like the work of a bundler.
    let is_bundled =
        || is_asset(path) && is_below(path, "assets/") && short_hash(path).is_some_and(|hash| hash.contains(char::is_uppercase));
    is_fingerprinted(path) || is_code() && (has_hexadecimal_hash(path, false) || short_hash(path).is_some()) || is_bundled()
}

fn is_below(path: &str, directory: &str) -> bool {
    path.split_once(directory).is_some_and(|(above, _)| above.is_empty() || above.ends_with('/'))
}

fn is_asset(path: &str) -> bool {
    ASSETS.contains(&extension(path))
}

fn name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

/// `main.3f2a1b4c.js`. With `is_strict` it has digits and letters, unlike a date. A name that is only a hash may be that of a user.
fn has_hexadecimal_hash(path: &str, is_strict: bool) -> bool {
    let is_hash = |part: &str| {
        let is_mixed = part.bytes().any(|byte| byte.is_ascii_digit()) && part.bytes().any(|byte| byte.is_ascii_alphabetic());
        part.len() >= HASH_CHARACTERS && part.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f')) && (is_mixed || !is_strict)
    };
    let parts = || name(path).split(['-', '.', '_']);
    // A UUID names a thing, not a content.
    parts().skip(1).any(is_hash) && parts().filter(|part| part.len() == 4 && part.bytes().all(|byte| byte.is_ascii_hexdigit())).count() < 3
}

/// The eight characters of base64url in `index-BxK3a9_f.js`.
fn short_hash(path: &str) -> Option<&str> {
    let name = name(path);
    let stem = name.strip_suffix(".map").unwrap_or(name).rsplit_once('.')?.0;
    let (before, hash) = stem.split_at_checked(stem.len().checked_sub(HASH_CHARACTERS)?)?;
    (before.ends_with(['-', '.']) && hash.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_'))).then_some(hash)
}

/// Whether a person may have written `text`, like `facebook`, `SemiBold`, `IMG_2041`, `1024x768` or `DynamoDB`: it has a
/// syllable, or no capital stands among small letters and digits where no word begins.
fn is_words(text: &str) -> bool {
    let bytes = text.as_bytes();
    let is_shouted = !bytes.iter().any(u8::is_ascii_lowercase);
    if is_shouted {
        // `X7KQ2MNB` of esbuild changes between digits and letters.
        return bytes.windows(2).filter(|pair| pair[0].is_ascii_digit() && pair[1].is_ascii_uppercase()).count() < 2;
    }
    let is_word = |word: &str| {
        let letters = word.trim_end_matches(|any: char| any.is_ascii_digit()).as_bytes();
        let begins_word = |at: usize| letters.get(at + 1..at + 3).is_some_and(|next| next.iter().all(u8::is_ascii_lowercase));
        !letters.iter().any(u8::is_ascii_lowercase) || (0..letters.len()).all(|at| !letters[at].is_ascii_uppercase() || begins_word(at))
    };
    let is_syllable = |four: &[u8]| {
        four[0].is_ascii_alphabetic()
            && four[1..].iter().all(u8::is_ascii_lowercase)
            && four[1..].iter().any(|byte| b"aeiou".contains(byte))
    };
    bytes.windows(4).any(is_syllable) || text.split(['-', '_']).all(is_word)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn knows_the_hashes_of_bundlers_from_names_of_people() {
        for path in [
            "assets/index-BxK3a9_f.js",
            "assets/index-D-x9QfLp.css",
            "assets/index-D8b4DHJx.js.map",
            "static/js/main.3f2a1b4c.chunk.js",
            "book-a0b12cfe.js",
            "mark-09e88c2c.min.js",
            "fonts/open-sans-v17-all-charsets-300italic-2c7b95c0.woff2",
            "assets/hero-CLDdwZDr.png",
            "chunk-X7KQ2MNB.js",
            "docs/_next/static/build/_buildManifest.js",
        ] {
            assert!(is_fingerprinted(path), "{path}");
        }
        for path in [
            "index.html",
            "app.js",
            "post-3f2a1b4c.html",
            "report-20240101.png",
            "assets/icon-facebook.svg",
            "fonts/Inter-SemiBold.woff2",
            "photo-IMG_2041.jpg",
            "hero-1024x768.jpg",
            "assets/logo-DynamoDB.svg",
            "logo-iOS-dark.png",
            "vendor-jQueryUI.js",
            "fonts/Source-MediumIt.otf",
            "avatars/user-0e4f1c52-7b1a-4c3d-9e8f-1a2b3c4d5e6f.png",
            "my_astro/logo.png",
            "é-é-é-é-é.js",
        ] {
            assert!(!is_fingerprinted(path), "{path}");
        }
        for path in ["assets/index-DiwrgTda.js", "book-12345678.css", "assets/vite-BF8QNONU.svg", "fonts/sans-12345678.woff2"] {
            assert!(may_be_fingerprinted(path) && !is_fingerprinted(path), "{path}");
        }
        assert!(!["assets/secret-passport.jpg", "photo-IMG_2041.jpg", "app.js"].into_iter().any(may_be_fingerprinted));
    }
}
