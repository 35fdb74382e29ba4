//! Report output. Each benchmark prints its section of BENCHMARKS.md as it runs, and saves it under
//! target/bench for `scripts/bench-page.sh` to assemble.

use std::{error::Error, fmt::Display, fmt::Write, fs, path::Path};

use super::plot::Plot;

type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// The table cell for a figure that does not exist.
pub const NO_FIGURE: &str = "–";

/// One benchmark's part of the report: its section, and its rows and plots for the summary.
#[derive(Debug, Default)]
pub struct Section {
    name: String,
    anchor: String,
    text: String,
    summary_rows: String,
    summary_plots: String,
}

impl Section {
    /// Starts a section. `name` is the benchmark's name in `scripts/bench.sh`.
    pub fn new(name: &str, heading: &str) -> Self {
        let anchor = heading.to_lowercase().replace(',', "").replace(' ', "-");
        let mut section = Self { name: name.into(), anchor, ..Self::default() };
        section.paragraph(format!("## {heading}\n\n`scripts/bench.sh {name}`"));
        section
    }

    /// Starts a subsection.
    pub fn heading(&mut self, heading: &str) {
        self.paragraph(format!("### {heading}"));
    }

    /// Prints a paragraph and appends it to the section.
    pub fn paragraph(&mut self, text: impl Display) {
        println!("{text}\n");
        let _ = writeln!(self.text, "{text}\n");
    }

    /// Appends a table whose first column is left-aligned and whose other columns are
    /// right-aligned. Short rows are filled with [`NO_FIGURE`].
    pub fn table(&mut self, columns: &[&str], rows: &[Vec<String>]) {
        let width = |i: usize| {
            let cells = rows.iter().filter_map(|row| row.get(i)).map(|cell| cell.chars().count());
            cells.chain([columns[i].chars().count(), 3]).max().unwrap_or(3)
        };
        let line = |cells: Vec<&str>| {
            let pad = |i: usize| {
                // A cell can contain another library's error message.
                let cell = cells.get(i).unwrap_or(&NO_FIGURE).replace('|', "\\|");
                let width = width(i);
                if i == 0 { format!("{cell:<width$}") } else { format!("{cell:>width$}") }
            };
            let cells: Vec<_> = (0..columns.len()).map(pad).collect();
            format!("| {} |", cells.join(" | "))
        };
        let rule = |(i, _)| match i {
            0 => "-".repeat(width(i)),
            _ => format!("{}:", "-".repeat(width(i) - 1)),
        };
        let rules: Vec<String> = columns.iter().enumerate().map(rule).collect();
        let mut lines = vec![line(columns.to_vec()), line(rules.iter().map(|r| &**r).collect())];
        lines.extend(rows.iter().map(|row| line(row.iter().map(|cell| &**cell).collect())));
        self.paragraph(lines.join("\n"));
    }

    /// Draws `plot` as an SVG file in docs/bench and shows it in this section.
    pub fn plot(&mut self, name: &str, plot: &Plot<'_>) -> Result<()> {
        self.paragraph(draw(name, plot)?);
        Ok(())
    }

    /// Draws `plot` as an SVG file in docs/bench and shows it in the summary, as a link to this
    /// section.
    pub fn summary_plot(&mut self, name: &str, plot: &Plot<'_>) -> Result<()> {
        Ok(writeln!(self.summary_plots, "[{}](#{})\n", draw(name, plot)?, self.anchor)?)
    }

    /// Adds a row to the summary that links to this section. Each of `ratios` is another client's
    /// result divided by quorlock's, or `None` if that client produced no result.
    pub fn summary_row<'a>(
        &mut self,
        measurement: &str,
        ratios: impl IntoIterator<Item = (&'a str, Option<f64>)>,
    ) {
        let entry = |(name, ratio): (&str, Option<f64>)| match ratio {
            Some(ratio) => format!("{name} {}", format_ratio(ratio)),
            None => format!("{name} failed"),
        };
        let entries = ratios.into_iter().map(entry).collect::<Vec<_>>().join(", ");
        let _ = writeln!(self.summary_rows, "| [{measurement}](#{}) | {entries} |", self.anchor);
    }

    /// Saves the section and its part of the summary under target/bench.
    pub fn finish(self) -> Result<()> {
        fs::create_dir_all("target/bench")?;
        let files = [("rows", self.summary_rows), ("plots", self.summary_plots), ("md", self.text)];
        for (extension, text) in files {
            fs::write(format!("target/bench/{}.{extension}", self.name), text)?;
        }
        Ok(())
    }
}

/// Formats a ratio with two or three significant digits, for example `0.025x` or `169x`.
pub fn format_ratio(ratio: f64) -> String {
    let decimals = [0.01, 0.1, 10.0, 100.0].iter().filter(|limit| ratio < **limit).count();
    format!("{ratio:.decimals$}x")
}

/// Saves `plot` and returns its Markdown image.
fn draw(name: &str, plot: &Plot<'_>) -> Result<String> {
    let path = format!("docs/bench/{name}.svg");
    fs::create_dir_all("docs/bench")?;
    plot.draw(Path::new(&path))?;
    Ok(format!("![{}]({path})", plot.title))
}
