//! Formats problems as rustc does. The caller supplies the sources; this module reads no files.

use annotate_snippets::{
    Annotation, AnnotationKind, Group, Level, Renderer, Snippet,
    renderer::{DEFAULT_LINE_NUM_STYLE, Style},
};

use crate::problem::{Problem, Problems, Span};

/// Longer source lines are cut around the mark, because a manifest may be one line of JSON.
const COLUMNS_MAX: usize = 170;

/// All problems, separated by empty lines and ending in a newline. `source` returns the text of a file; without the text,
/// only the position is printed. `color` adds ANSI sequences for a terminal.
pub fn render(problems: &Problems, source: impl Fn(&str) -> Option<String>, color: bool) -> String {
    problems.iter().map(|problem| render_problem(problem, &source, color)).collect::<Vec<_>>().join("\n")
}

fn render_problem(problem: &Problem, source: &impl Fn(&str) -> Option<String>, color: bool) -> String {
    let renderer = if color { Renderer::styled() } else { Renderer::plain() };
    let style = if color { DEFAULT_LINE_NUM_STYLE } else { Style::new() };
    let snippet = problem.span.as_ref().and_then(|span| snippet(span, &source(&span.file)?, &problem.label));
    // The library would indent a bare position and the help differently from the other errors of the command line.
    let margin = " ".repeat(problem.span.as_ref().map_or(1, |span| span.line.to_string().len()));
    let position = match &problem.span {
        Some(Span { file, line, column, .. }) if snippet.is_none() => {
            format!("{margin}{style}-->{style:#} {}:{line}:{column}\n", printable(file))
        }
        None if !problem.path.is_empty() => format!("  {style}-->{style:#} {}\n", printable(&problem.path)),
        _ => String::new(),
    };
    let help: Vec<_> = problem.help.lines().map(|help| format!("{margin} {style}={style:#} help: {}\n", printable(help))).collect();
    let title = Level::ERROR.primary_title(printable(&problem.message)).id(printable(&problem.code));
    let report = renderer.term_width(COLUMNS_MAX).render(&[Group::with_title(title).elements(snippet)]);
    let lines: Vec<_> = report.lines().map(str::trim_end).collect();
    format!("{}\n{position}{}", lines.join("\n"), help.concat())
}

fn snippet(span: &Span, text: &str, label: &str) -> Option<Snippet<'static, Annotation<'static>>> {
    let index = (span.line as usize).saturating_sub(1);
    let is_header =
        |line: &str| ["apiVersion:", "kind:", "metadata:"].iter().any(|field| line.starts_with(field)) && !line.contains("spec:");
    let line = printable(text.lines().nth(index).filter(|line| is_header(line) || !is_in_secret(text, index))?);
    let offset = |column: usize| line.char_indices().nth(column.saturating_sub(1)).map_or(line.len(), |(at, _)| at);
    let range = offset(span.column as usize)..offset(span.column as usize + span.width as usize);
    let mark = AnnotationKind::Primary.span(range).label((!label.is_empty()).then(|| printable(label)));
    Some(Snippet::source(line).line_start(span.line as usize).path(printable(&span.file)).annotation(mark))
}

/// Whether the line `index` belongs to a Secret, whose values must not reach the log of a CI job. The text may be invalid YAML.
fn is_in_secret(text: &str, index: usize) -> bool {
    let is_separator = |line: &str| line == "---" || line.starts_with("--- ");
    let start = text.lines().take(index + 1).enumerate().filter(|(_, line)| is_separator(line)).last().map_or(0, |(at, _)| at);
    let mut document = text.lines().enumerate().skip(start).take_while(|(at, line)| *at == start || !is_separator(line));
    document.any(|(_, line)| line.replace([' ', '"', '\''], "").to_ascii_lowercase().contains("kind:secret"))
}

/// Control characters must not reach a terminal from a file; a tab becomes one space so that columns still meet.
fn printable(text: &str) -> String {
    text.chars()
        .map(|character| match character {
            '\t' => ' ',
            control if control.is_control() => '\u{fffd}',
            other => other,
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use expect_test::{Expect, expect};

    use super::*;

    fn check(problem: Problem, line: u32, column: u32, width: u32, expected: Expect) {
        let source = "spec:\n  components:\n    api:\n      source: ./api.wasm\n";
        let span = Span { file: "drones.yaml".into(), line, column, width };
        let problems = Problems(vec![problem.span(Some(span))]);
        expected.assert_eq(&render(&problems, |file| (file == "drones.yaml").then(|| source.to_owned()), false));
    }

    fn unmet() -> Problem {
        Problem::new(crate::Code::E0204, "component `api` imports `wasi:keyvalue/store@0.2.0-draft`, and nothing provides it")
            .label("this import has no entry under `links`")
            .help("add   links: {store: {tracks: {to: tracks}}}")
    }

    #[test]
    fn renders_problem_like_rustc() {
        check(
            unmet(),
            3,
            5,
            3,
            expect![[r#"
                error[E0204]: component `api` imports `wasi:keyvalue/store@0.2.0-draft`, and nothing provides it
                 --> drones.yaml:3:5
                  |
                3 |     api:
                  |     ^^^ this import has no entry under `links`
                  = help: add   links: {store: {tracks: {to: tracks}}}
            "#]],
        );
    }

    #[test]
    fn renders_problem_outside_file() {
        check(
            unmet(),
            99,
            1,
            1,
            expect![[r#"
                error[E0204]: component `api` imports `wasi:keyvalue/store@0.2.0-draft`, and nothing provides it
                  --> drones.yaml:99:1
                   = help: add   links: {store: {tracks: {to: tracks}}}
            "#]],
        );
    }

    #[test]
    fn quotes_no_value_of_a_secret() {
        let source = "kind: App\n---\ndata: {a: word\nkind: 'Secret'\n--- {\"kind\":\"Secret\"}\n---\nkind: Config";
        let is_quoted = |line| snippet(&Span { file: "-".into(), line, column: 1, width: 1 }, source, "").is_some();
        assert_eq!([1, 3, 4, 5, 7].map(is_quoted), [true, false, true, false, true]);
    }

    #[test]
    fn escapes_control_characters() {
        let problem = Problem::new(crate::Code::E0106, "`\u{1b}[2J` is not a name").at("metadata.name");
        let text = render(&problem.into(), |_| None, false);
        expect![[r#"
            error[E0106]: `�[2J` is not a name
              --> metadata.name
        "#]]
        .assert_eq(&text);
    }

    #[test]
    fn color_does_not_change_text() {
        let problems = Problems(vec![unmet()]);
        let colored = render(&problems, |_| None, true);
        let stripped: String = colored.split('\u{1b}').filter_map(|part| Some(part.split_once('m')?.1)).collect();
        assert_ne!(colored, stripped);
        assert_eq!(stripped, render(&problems, |_| None, false));
    }
}
