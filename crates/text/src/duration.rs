//! Durations as a number and a unit, such as `30m`.

use std::{str::FromStr, time::Duration};

/// The number in `text`, and the length of the unit that follows it. `None` unless that is one of `units`.
///
/// The caller chooses the number's type and the units, because some inputs must refuse `1.5d` or `5us`. The
/// known units are `us`, `ms`, `s`, `m`, `min`, `h` and `d`.
pub fn parse<N: FromStr>(text: &str, units: &[&str]) -> Option<(N, Duration)> {
    let number = text.trim_end_matches(|char: char| char.is_ascii_alphabetic());
    let unit = match &text[number.len()..] {
        other if !units.contains(&other) => return None,
        "us" => Duration::from_micros(1),
        "ms" => Duration::from_millis(1),
        "s" => Duration::from_secs(1),
        "m" | "min" => Duration::from_mins(1),
        "h" => Duration::from_hours(1),
        "d" => Duration::from_hours(24),
        _ => return None,
    };
    Some((number.trim_end().parse().ok()?, unit))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Danger: `ms` or a month is read as minutes.
    #[test]
    fn only_the_listed_units_and_the_chosen_numbers_are_accepted() {
        let whole = |text| parse::<u32>(text, &["ms", "m", "d"]).map(|(count, unit)| unit * count);
        assert_eq!(whole("5ms"), Some(Duration::from_millis(5)));
        assert_eq!(whole("5 m"), Some(Duration::from_secs(300)));
        assert_eq!(whole("2d"), Some(Duration::from_secs(172_800)));
        for wrong in ["", "5", "m", "5s", "5M", "1.5m", "-1m", "5m "] {
            assert_eq!(whole(wrong), None, "{wrong}");
        }
        assert_eq!(parse("1.5us", &["us"]), Some((1.5, Duration::from_micros(1))));
    }
}
