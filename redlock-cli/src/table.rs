//! Plain-text tables with aligned columns.
//!
//! No cell is truncated, because users copy names from tables. A very long cell overflows its
//! column instead of widening it. On a terminal, its row then continues on the next line.

use textwrap::core::display_width;

use crate::layout::Layout;

/// The number of spaces between columns.
const GAP: usize = 2;
/// A wider cell always overflows. A lock name can have 64 KiB.
const MAX_COLUMN_WIDTH: usize = 100;
/// A cell of this width never overflows, even if the table is then too wide for the terminal.
const MIN_COLUMN_WIDTH: usize = 12;

/// Rows of cells. The caller escapes the cells.
#[derive(Debug, Default)]
pub(crate) struct Table {
    rows: Vec<Vec<String>>,
}

impl Table {
    pub(crate) fn row<S: Into<String>>(&mut self, cells: impl IntoIterator<Item = S>) {
        let mut row: Vec<String> = cells.into_iter().map(Into::into).collect();
        while row.last().is_some_and(String::is_empty) {
            row.pop();
        }
        self.rows.push(row);
    }

    /// Renders the table for stdout.
    pub(crate) fn render(&self) -> String {
        self.render_for(Layout::of_stdout())
    }

    fn render_for(&self, layout: Layout) -> String {
        let widths = self.fitted_widths(layout);
        self.rows
            .iter()
            .map(|row| render_row(row, &widths, layout))
            .collect()
    }

    /// Narrows the widest columns until the table fits the terminal.
    fn fitted_widths(&self, layout: Layout) -> Vec<usize> {
        let mut widths = self.column_widths();
        let total = widths.iter().sum::<usize>() + GAP * widths.len().saturating_sub(1);
        let excess = layout.width.map_or(0, |width| total.saturating_sub(width));

        for _ in 0..excess {
            if let Some(widest) = widths.iter_mut().max()
                && *widest > MIN_COLUMN_WIDTH
            {
                *widest -= 1;
            }
        }
        widths
    }

    /// Returns the width of each column's widest cell, among those within [`MAX_COLUMN_WIDTH`].
    fn column_widths(&self) -> Vec<usize> {
        let columns = self.rows.iter().map(Vec::len).max().unwrap_or_default();
        let mut widths = vec![0; columns];
        for row in &self.rows {
            for (index, (width, cell)) in widths.iter_mut().zip(row).enumerate() {
                // A long cell in the last column can be wrapped at words.
                let needed = if index + 1 == columns {
                    let unwrapped = display_width(cell).min(MIN_COLUMN_WIDTH);
                    cell.split(' ')
                        .map(display_width)
                        .fold(unwrapped, usize::max)
                } else {
                    display_width(cell)
                };
                if needed <= MAX_COLUMN_WIDTH {
                    *width = needed.max(*width);
                }
            }
        }
        widths
    }
}

fn render_row(row: &[String], widths: &[usize], layout: Layout) -> String {
    let Some((last, others)) = row.split_last() else {
        return "\n".to_owned();
    };

    let mut text = String::new();
    let mut line = String::new();
    let mut next_column = 0;
    for (cell, width) in others.iter().zip(widths) {
        line += cell;
        next_column += width + GAP;
        if layout.width.is_some() && display_width(cell) > *width {
            text += &line;
            text.push('\n');
            line.clear();
        }
        line += &" ".repeat(next_column.saturating_sub(display_width(&line)).max(GAP));
    }

    text + &layout.paragraph(&line, last)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_aligned() {
        let mut table = Table::default();
        table.row(["node", "left"]);
        table.row(["redis://ä", "1.0s"]);
        table.row(["倉庫", "2.0s"]);
        table.row(["b", ""]);

        assert_eq!(
            table.render_for(Layout::default()),
            "node       left\nredis://ä  1.0s\n倉庫       2.0s\nb\n"
        );
    }

    #[test]
    fn a_long_row_continues_below_its_columns_on_a_terminal() {
        let mut table = Table::default();
        table.row(["lock", "holder", "in the queue"]);
        table.row(["nightly-report-eu", "web-1", "web-2, web-30"]);

        let text = table.render_for(Layout {
            width: Some(35),
            has_color: false,
        });

        assert_eq!(
            text.lines().collect::<Vec<_>>(),
            [
                "lock           holder  in the queue",
                "nightly-report-eu",
                "               web-1   web-2,",
                "                       web-30",
            ]
        );
    }
}
