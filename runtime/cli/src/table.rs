//! Tables for human-readable output.

use std::io::{self, IsTerminal, Write, stdout};

use unicode_width::UnicodeWidthStr;

use crate::text::{cut, pad};

/// A table with a heading. The first column shrinks if the terminal is too narrow.
#[derive(Debug)]
pub(crate) struct Table<const COLUMNS: usize> {
    heading: [&'static str; COLUMNS],
    rows: Vec<[String; COLUMNS]>,
}

impl<const COLUMNS: usize> Table<COLUMNS> {
    pub(crate) fn new(heading: [&'static str; COLUMNS]) -> Self {
        Self { heading, rows: Vec::new() }
    }

    pub(crate) fn push(&mut self, row: [String; COLUMNS]) {
        self.rows.push(row);
    }

    /// One line for the heading and one for each row, none wider than `columns`.
    pub(crate) fn lines(&self, columns: usize) -> Vec<String> {
        let mut widths = self.heading.map(UnicodeWidthStr::width);
        for row in &self.rows {
            for (width, cell) in widths.iter_mut().zip(row) {
                *width = cell.width().max(*width);
            }
        }
        let others: usize = widths.iter().skip(1).map(|width| width + GAP.len()).sum();
        widths[0] = widths[0].min(columns.saturating_sub(others).max(LEAST));
        let line = |cells: [&str; COLUMNS]| {
            let cells = cells.iter().zip(widths).map(|(cell, width)| pad(&cut(cell, width), width));
            cut(cells.collect::<Vec<_>>().join(GAP).trim_end(), columns)
        };
        let rows = self.rows.iter().map(|row| line(row.each_ref().map(String::as_str)));
        std::iter::once(line(self.heading)).chain(rows).collect()
    }

    /// Prints the table. Lines are truncated only on a terminal.
    pub(crate) fn print(&self) -> io::Result<()> {
        let mut out = stdout().lock();
        let columns = if out.is_terminal() { width() } else { usize::MAX };
        self.lines(columns).iter().try_for_each(|line| writeln!(out, "{line}"))
    }
}

/// How many columns the terminal has.
pub(crate) fn width() -> usize {
    terminal_size::terminal_size().map_or(80, |(width, _)| usize::from(width.0))
}

const GAP: &str = "  ";

/// The first column does not shrink below this width.
const LEAST: usize = 16;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_column_gives_way() {
        let mut table = Table::new(["KEY", "HELD BY"]);
        table.push(["stock:with:a:very:long:name".to_owned(), "web-7:42".to_owned()]);
        table.push(["锁".to_owned(), "web-8:1".to_owned()]);
        assert_eq!(
            table.lines(30),
            [
                "KEY                   HELD BY",
                "stock:with:a:very:l…  web-7:42",
                "锁                    web-8:1"
            ]
        );
        assert_eq!(table.lines(80)[1], "stock:with:a:very:long:name  web-7:42");
    }
}
