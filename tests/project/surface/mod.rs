//! `surface.txt` is a reviewed list of the files and protocol messages that other releases depend on.
//!
//! `names` and `files` take the names from the code. No test rewrites the list.

mod files;
mod names;
mod source;

use std::{collections::BTreeSet, fs};

const LIST: &str = "tests/project/surface/surface.txt";

/// What to do about the differences between the text of the list and the lines from the code. Empty if there
/// are none.
fn differences(list: &str, in_code: &BTreeSet<String>) -> String {
    let listed: Vec<&str> = list.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).collect();
    let added = in_code.iter().map(String::as_str).filter(|line| !listed.contains(line));
    let removed = listed.iter().copied().filter(|line| !in_code.contains(*line));
    let unsorted = listed.windows(2).filter(|pair| pair[0] >= pair[1]).map(|pair| pair[1]);
    let sections: [(&str, Vec<&str>); 3] = [
        ("The code has new names. If other releases will see them, add these lines:", added.collect()),
        (
            "The code has lost these names. Restore them, or remove these lines and give the upgrade step in \
             the changelog:",
            removed.collect(),
        ),
        ("These lines are repeated, or not sorted by bytes:", unsorted.collect()),
    ];
    let sections = sections.iter().filter(|(_, lines)| !lines.is_empty());
    let sections: Vec<_> =
        sections.map(|(advice, lines)| format!("{advice}\n{}\n", lines.join("\n"))).collect();
    sections.join("\n")
}

/// Danger: a file or message is added, removed or renamed without a thought for upgrades and rollbacks.
#[test]
fn surface_matches_the_reviewed_list() {
    let list = fs::read_to_string(support::repository().join(LIST)).expect(LIST);
    let report = differences(&list, &names::all());
    assert!(report.is_empty(), "{LIST} differs from the code.\n\n{report}");
}

/// Danger: the comparison passes although the list and the code differ.
#[test]
fn difference_in_each_direction_is_reported() {
    let in_code = BTreeSet::from(["key a", "key b"].map(String::from));
    assert_eq!(differences("# A comment.\nkey a\nkey b\n", &in_code), "");
    for (list, ending) in [
        ("key a\n", "add these lines:\nkey b\n"),
        ("key a\nkey b\nkey c\n", "the changelog:\nkey c\n"),
        ("key b\nkey a\n", "not sorted by bytes:\nkey a\n"),
        ("key a\nkey b\nkey b\n", "not sorted by bytes:\nkey b\n"),
    ] {
        let report = differences(list, &in_code);
        assert!(report.ends_with(ending) && report.lines().count() == 2, "{list:?}: {report}");
    }
}
