//! The progress of a table's restore.

use internal::restore::table_summary;
use proto::v1::{RestoreProgress, TableRestore};
use units::{show_bytes, show_ms};

/// Describes the progress, followed by an empty line.
pub fn text(restore: &RestoreProgress) -> String {
    let RestoreProgress { bytes, total_bytes, left_ms, problem, .. } = restore;
    let left = if *left_ms > 0 { format!(", {} left", show_ms(*left_ms)) } else { String::new() };
    let problem = if problem.is_empty() { String::new() } else { format!("\nno progress: {problem}") };
    let bytes = show_bytes(*bytes);
    let total_bytes = show_bytes(*total_bytes);
    format!("This table is being restored: {bytes} of {total_bytes}{left}{problem}\n\n")
}

/// Describes the result, followed by an empty line.
pub fn result_text(restored: &TableRestore) -> String {
    format!("This table was restored: {}\n\n", table_summary(restored))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_remaining_time_and_the_problem_are_shown_if_there_are_any() {
        let mut restore =
            RestoreProgress { bytes: 1 << 20, total_bytes: 2 << 20, ..RestoreProgress::default() };
        assert_eq!(text(&restore), "This table is being restored: 1.0 MiB of 2.0 MiB\n\n");
        restore.left_ms = 5_000;
        restore.problem = "a file is missing".to_owned();
        assert_eq!(
            text(&restore),
            "This table is being restored: 1.0 MiB of 2.0 MiB, 5s left\nno progress: a file is missing\n\n"
        );
    }
}
