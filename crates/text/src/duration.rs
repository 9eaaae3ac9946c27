//! Durations as a number and a unit, such as `30m`.

use std::{str::FromStr, time::Duration};

/// Splits `text` into its number and the duration of its unit. `None` unless the unit is one of `units`.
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
        let parse_integer = |text| parse::<u32>(text, &["ms", "m", "d"]).map(|(count, unit)| unit * count);
        assert_eq!(parse_integer("5ms"), Some(Duration::from_millis(5)));
        assert_eq!(parse_integer("5 m"), Some(Duration::from_secs(300)));
        assert_eq!(parse_integer("2d"), Some(Duration::from_secs(172_800)));
        for wrong in ["", "5", "m", "5s", "5M", "1.5m", "-1m", "5m "] {
            assert_eq!(parse_integer(wrong), None, "{wrong}");
        }
        assert_eq!(parse("1.5us", &["us"]), Some((1.5, Duration::from_micros(1))));
    }
}
