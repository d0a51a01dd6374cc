//! Sizes, and how much data fit on a set of machines.

pub(crate) const GIB: u64 = 1 << 30;

pub(crate) fn in_gib(bytes: u64) -> String {
    format!("{:.1} GiB", bytes as f64 / GIB as f64)
}

/// Returns how much data fit if each copy is on another machine. A machine can't use more than the others can mirror.
pub(crate) fn usable(machines: &[u64], copies: u64) -> u64 {
    let mut sizes = machines.to_vec();
    sizes.sort_unstable();
    // The largest machines hold at most one copy each, and the rest has to fit on the others.
    let limit = |largest: u64| {
        let others = sizes.iter().rev().skip(largest as usize).copied().fold(0, u64::saturating_add);
        others / (copies - largest)
    };
    (0..copies).map(limit).min().unwrap_or_default()
}

/// Reads a size of Kubernetes, such as "100Gi" or "1.5T".
pub(crate) fn parse_quantity(text: &str) -> Option<u64> {
    let (number, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len()));
    let power = |units: [&str; 6]| units.iter().zip(0..).find(|(one, _)| **one == unit).map(|(_, power)| power);
    let binary = power(["", "Ki", "Mi", "Gi", "Ti", "Pi"]).map(|power| 1024_f64.powi(power));
    let factor = binary.or(power(["", "k", "M", "G", "T", "P"]).map(|power| 1000_f64.powi(power)))?;
    Some((number.parse::<f64>().ok()? * factor) as u64).filter(|bytes| *bytes > 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_machine_is_only_used_as_far_as_the_others_mirror_it() {
        assert_eq!(usable(&[500, 1000], 2), 500);
        assert_eq!(usable(&[100, 100, 100], 2), 150);
        assert_eq!(usable(&[4000, 100, 200], 2), 300);
        assert_eq!(usable(&[4000, 100, 200], 3), 100);
        assert_eq!(usable(&[4000], 2), 0);
    }

    #[test]
    fn sizes_are_read_as_kubernetes_does() {
        assert_eq!(["2Gi", "1.5k", "7"].map(parse_quantity), [Some(2 << 30), Some(1500), Some(7)]);
        assert_eq!(["", "Gi", "200GB", "0", "-1Gi", "100m"].map(parse_quantity), [None; 6]);
    }
}
