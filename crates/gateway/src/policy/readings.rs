//! The ways in which common frameworks and URL parsers read a path. A component receives the path as the client sent it, and may
//! read it in any of these ways. Pure; `guard.rs` compares the readings with the routes.

use std::borrow::Cow;

use icu_normalizer::ComposingNormalizerBorrowed;
use percent_encoding::percent_decode_str;

/// Limits the CPU time of one request. A path that contains a whole escaped URL has fewer than half as many forms.
const FORMS_MAX: usize = 64;

/// Returns the path after one transformation, or `None` if the transformation does not apply.
type Step = fn(&str) -> Option<String>;

/// A program applies at most one step of each stage, in this order.
const STAGES: [&[Step]; 4] = [
    &[backslashes_as_slashes, without_authority],
    // Fastify 4 takes `;` for the start of the query.
    &[|path| path.split_once(';').map(|(before, _)| before.to_owned())],
    &DECODERS,
    // Werkzeug merges leading slashes, and Express merges slashes where a router is mounted.
    &[|path| merged(path, 1), |path| merged(path, 2), |path| merged(path, usize::MAX)],
];

const DECODERS: [Step; 3] = [decoded_elements, decoded, decoded_leniently];

/// How a router compares a path with the path of a handler.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Comparison {
    ignores_case: bool,
    /// Final slashes, as in Express, or final white space: `$` in a Python regular expression matches before a line feed.
    ignores_ending: bool,
}

impl Comparison {
    pub(crate) const STRICT: Self = Self { ignores_case: false, ignores_ending: false };

    /// Matches whatever another comparison matches.
    pub(crate) const LENIENT: Self = Self { ignores_case: true, ignores_ending: true };

    pub(crate) const ALL: [Self; 4] =
        [Self::STRICT, Self { ignores_case: true, ..Self::STRICT }, Self { ignores_ending: true, ..Self::STRICT }, Self::LENIENT];
}

/// The path of a route, as a router of a program would have it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Pattern<'a> {
    pub(crate) path: &'a str,
    pub(crate) exact: bool,
    pub(crate) parameters: bool,
}

impl Pattern<'_> {
    pub(crate) fn matches(self, path: &str, comparison: Comparison) -> bool {
        let trimmed = if comparison.ignores_ending { path.trim_end_matches(is_space) } else { path };
        let matches = |own: &str| {
            let pattern = Pattern { path: own, ..self };
            pattern.matches_literally(path, comparison) || trimmed.len() < path.len() && pattern.matches_literally(trimmed, comparison)
        };
        matches(self.path) || is_escaped(self.path) && DECODERS.iter().filter_map(|decode| decode(self.path)).any(|own| matches(&own))
    }

    fn matches_literally(self, path: &str, comparison: Comparison) -> bool {
        let mut given = path.split('/').skip(1);
        let is_same = |own: &str, given: &str| match self.parameters && own.starts_with(':') {
            true => !given.is_empty(),
            false => own == given || comparison.ignores_case && lower_case(own).eq(lower_case(given)),
        };
        if !self.path.split('/').filter(|own| !own.is_empty()).all(|own| given.next().is_some_and(|given| is_same(own, given))) {
            return false;
        }
        match self.exact {
            false => true,
            true if comparison.ignores_ending || self.parameters => given.all(str::is_empty),
            true => given.eq(self.path.ends_with('/').then_some("")),
        }
    }

    /// Whether the pattern spells out the suffix of `path`, which is then part of a name and not a format.
    pub(crate) fn names_suffix_of(self, path: &str) -> bool {
        let any_ending = Comparison { ignores_ending: true, ..Comparison::STRICT };
        stems(self.path).next().is_some() && Self { exact: true, ..self }.matches(path, any_ending)
    }

    /// The pattern for the result of [`page`]. A route that names an HTML file stands for that page alone.
    pub(crate) fn for_pages(self) -> Self {
        let path = page(self.path);
        Self { path, exact: self.exact || path.len() < self.path.len(), ..self }
    }
}

/// `path` and all texts into which a program may turn it. `None` if there are too many to check.
pub(crate) fn forms(path: &str) -> Option<Vec<Cow<'_, str>>> {
    let mut forms = vec![Cow::Borrowed(path)];
    if !is_escaped(path) && !path.contains(';') && !path.contains("//") {
        return Some(forms);
    }
    for stage in STAGES {
        for index in 0..forms.len() {
            for step in stage {
                let new = step(&forms[index]).map(Cow::Owned).filter(|form| !forms.contains(form));
                forms.extend(new);
            }
            if forms.len() > FORMS_MAX {
                return None;
            }
        }
    }
    Some(forms)
}

/// [`forms`] for the server behind an upstream. Servlet containers remove `;parameters` from each element.
pub(crate) fn upstream_forms(path: &str) -> Option<Vec<Cow<'_, str>>> {
    let mut all = forms(path)?;
    if path.contains(';') {
        let bare = path.split('/').map(without_parameters).collect::<Vec<_>>().join("/");
        all.extend(forms(&bare)?.into_iter().map(|form| Cow::Owned(form.into_owned())));
    }
    all.sort_unstable();
    all.dedup();
    (all.len() <= FORMS_MAX).then_some(all)
}

/// `path` without its suffix, and without all of its suffixes. Rails and Spring take the suffix of `/admin.json` for a format.
pub(crate) fn stems(path: &str) -> impl Iterator<Item = &str> {
    let name_begins = path.trim_end_matches('/').rfind('/').unwrap_or(0);
    let (first, last) = (path[name_begins..].find('.'), path[name_begins..].rfind('.'));
    first.into_iter().chain(last.filter(|_| last != first)).map(move |dot| &path[..name_begins + dot])
}

/// Whether `path` has an element such as `..;`, which servlet containers resolve like `..`.
pub(crate) fn hides_dot_element(path: &str) -> bool {
    path.contains([';', '%']) && unescaped(path).split('/').any(|element| matches!(without_parameters(element), "." | ".."))
}

/// `path` with upper-case digits in its escapes, as in the path of a route. Clients choose either case (RFC 3986, section 2.1).
pub(crate) fn with_normal_escapes(mut path: Cow<'_, str>) -> Cow<'_, str> {
    let mut at = 0;
    while let Some(offset) = path[at..].find('%') {
        at += offset + 1;
        path.to_mut().get_mut(at..at + 2).into_iter().for_each(str::make_ascii_uppercase);
    }
    path
}

fn without_parameters(element: &str) -> &str {
    element.split_once(';').map_or(element, |(name, _)| name)
}

/// One name for all paths under which a site serves a file: `/team/` for `/team/index` and `/team/index.html`.
pub(crate) fn page(path: &str) -> &str {
    let stem = path.strip_suffix(".html").unwrap_or(path);
    stem.strip_suffix("index").filter(|directory| directory.ends_with('/')).unwrap_or(stem)
}

/// `path` with nothing left to decode or merge.
pub(crate) fn unescaped(path: &str) -> Cow<'_, str> {
    let path = decoded_leniently(path).map_or(Cow::Borrowed(path), Cow::Owned);
    merged(&path, usize::MAX).map_or(path, Cow::Owned)
}

pub(crate) fn is_escaped(path: &str) -> bool {
    path.bytes().any(|byte| matches!(byte, b'%' | b'\\' | 0x80..))
}

fn is_space(character: char) -> bool {
    character.is_whitespace() || character == '\u{feff}'
}

fn lower_case(text: &str) -> impl Iterator<Item = char> {
    text.chars().flat_map(char::to_lowercase)
}

/// As in the WHATWG URL standard.
fn backslashes_as_slashes(path: &str) -> Option<String> {
    path.contains('\\').then(|| path.replace('\\', "/"))
}

/// `new URL("//name/admin", base)` has the host `name` and the path `/admin`.
fn without_authority(path: &str) -> Option<String> {
    let rest = path.strip_prefix('/')?.strip_prefix(['/', '\\'])?.trim_start_matches(['/', '\\']).replace('\\', "/");
    Some(rest.find('/').map_or("/", |at| &rest[at..]).to_owned())
}

/// Fastify, Hono and Go keep an escaped slash inside its element. A zero byte, which no request has, stands for that slash.
fn decoded_elements(path: &str) -> Option<String> {
    decoded(&path.replace("%2F", "%00"))
}

/// As in WSGI and ASGI.
fn decoded(path: &str) -> Option<String> {
    path.contains('%').then(|| percent_decode_str(path).decode_utf8_lossy().into_owned())
}

/// As in file servers.
fn decoded_leniently(path: &str) -> Option<String> {
    let text = is_escaped(path).then(|| percent_decode_str(path).decode_utf8_lossy().replace('\\', "/"))?;
    Some(ComposingNormalizerBorrowed::new_nfc().normalize(&text).into_owned())
}

/// Replaces the first `count` runs of slashes by single slashes.
fn merged(path: &str, count: usize) -> Option<String> {
    let (mut result, mut rest) = (String::new(), path);
    for _ in 0..count {
        let Some((before, after)) = rest.split_once("//") else { break };
        result.extend([before, "/"]);
        rest = after.trim_start_matches('/');
    }
    (!result.is_empty()).then(|| result + rest)
}
