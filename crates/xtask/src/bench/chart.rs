//! A bar chart of ratios as an SVG image. Its axis begins at zero.

/// In pixels.
const WIDTH: f64 = 760.0;
const LABELS_WIDTH: f64 = 310.0;
const BARS_WIDTH: f64 = 390.0;
const HEAD_HEIGHT: f64 = 56.0;
const ROW_HEIGHT: f64 = 42.0;

pub struct Bar<'a> {
    pub label: &'a str,
    pub baseline: &'a str,
    pub ratio: f64,
}

/// It has its own background, so it reads on a dark page too.
pub fn svg(title: &str, bars: &[Bar<'_>]) -> String {
    let unit = BARS_WIDTH / bars.iter().map(|bar| bar.ratio).fold(1.0, f64::max);
    let height = HEAD_HEIGHT + ROW_HEIGHT * bars.len() as f64 + 8.0;
    let one = LABELS_WIDTH + unit;
    let mut lines = vec![
        format!(r#"<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{height}" font-family="sans-serif" font-size="13">"#),
        r#"<rect width="100%" height="100%" fill="white"/>"#.to_owned(),
        text(12.0, 24.0, r#"font-weight="bold""#, title),
        format!(r#"<path d="M{one:.0} {:.0}V{:.0}" stroke="gray" stroke-dasharray="4"/>"#, HEAD_HEIGHT - 6.0, height - 8.0),
        text(one, HEAD_HEIGHT - 12.0, r#"text-anchor="middle" fill="dimgray""#, "1 ×"),
    ];
    for (row, Bar { label, baseline, ratio }) in bars.iter().enumerate() {
        let top = HEAD_HEIGHT + ROW_HEIGHT * row as f64;
        let length = ratio.max(0.0) * unit;
        lines.extend([
            text(12.0, top + 14.0, "", label),
            text(12.0, top + 29.0, r#"font-size="11" fill="dimgray""#, &format!("baseline: {baseline}")),
            format!(r#"<rect x="{LABELS_WIDTH}" y="{:.0}" width="{length:.0}" height="22" fill="steelblue"/>"#, top + 6.0),
            text(LABELS_WIDTH + length.max(unit) + 8.0, top + 22.0, "", &format!("{ratio:.2}")),
        ]);
    }
    lines.join("\n") + "\n</svg>\n"
}

fn text(x: f64, y: f64, attributes: &str, markdown: &str) -> String {
    let plain = markdown.replace('`', "").replace('&', "&amp;").replace('<', "&lt;");
    format!(r#"<text x="{x:.0}" y="{y:.0}" {attributes}>{plain}</text>"#)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bars_are_in_proportion_and_labels_stay_text() {
        let image = svg("Title", &[Bar { label: "`a` < b", baseline: "c", ratio: 0.5 }, Bar { label: "d", baseline: "e", ratio: 3.0 }]);
        assert!([r#"width="65""#, r#"width="390""#, "M440 ", ">a &lt; b<"].iter().all(|part| image.contains(part)), "{image}");
    }
}
