//! Rounded sizes in bytes, for people to read. [`crate::Unit::format`] writes exact ones.

/// Formats a size as in `1.5 MiB`.
#[must_use]
pub fn human_bytes(bytes: u64) -> String {
    scaled(bytes, &[" bytes", " KiB", " MiB", " GiB", " TiB"], 1)
}

/// Formats a size as in `1.5M`. With two decimals, this is the format of Redis' `INFO`.
#[must_use]
pub fn short_bytes(bytes: u64, decimals: usize) -> String {
    scaled(bytes, &["B", "K", "M", "G", "T", "P"], decimals)
}

/// `units` names the powers of 1024.
fn scaled(bytes: u64, units: &[&str], decimals: usize) -> String {
    match (bytes.max(1).ilog(1024) as usize).min(units.len() - 1) {
        0 => format!("{bytes}{}", units[0]),
        power => format!("{:.decimals$}{}", bytes as f64 / (1_u64 << (10 * power)) as f64, units[power]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_size_gets_the_largest_unit_that_it_reaches() {
        let sizes = [0, 1023, 1024, 1536, 1 << 20, 5 << 30, 1 << 60];
        let redis = ["0B", "1023B", "1.00K", "1.50K", "1.00M", "5.00G", "1024.00P"];
        assert_eq!(sizes.map(|bytes| short_bytes(bytes, 2)), redis);
        let human = ["0 bytes", "1023 bytes", "1.0 KiB", "1.5 KiB", "1.0 MiB", "5.0 GiB", "1048576.0 TiB"];
        assert_eq!(sizes.map(human_bytes), human);
        assert_eq!(short_bytes(1_600_000, 1), "1.5M");
    }
}
