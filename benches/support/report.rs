//! Report output. Each benchmark prints its section of BENCHMARKS.md as it runs, and saves it under
//! target/bench for `scripts/bench-page.sh` to assemble.

use std::{error::Error, fmt::Display, fmt::Write, fs};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// The table cell for a figure that does not exist or has too few samples.
pub const NO_FIGURE: &str = "–";

/// One benchmark's section of the report.
#[derive(Debug, Default)]
pub struct Section {
    name: String,
    text: String,
}

impl Section {
    /// Starts a section. `name` is the benchmark's name in `scripts/bench.sh`.
    pub fn new(name: &str, heading: &str) -> Self {
        let mut section = Self { name: name.into(), text: String::new() };
        section.paragraph(format!("## {heading}\n\n`scripts/bench.sh {name}`"));
        section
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
                // A cell can contain an error message.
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

    /// Saves the section under target/bench.
    pub fn finish(self) -> Result<()> {
        fs::create_dir_all("target/bench")?;
        Ok(fs::write(format!("target/bench/{}.md", self.name), self.text)?)
    }
}
