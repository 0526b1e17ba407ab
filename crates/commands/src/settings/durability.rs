//! The setting `acknowledge`, and the loss report.
//!
//! The report is stored as two settings, so snapshots carry it without a format of its own.

use quorate_keyspace::Millis;

use super::{SettingId, Settings};

const ACKNOWLEDGE: SettingId = SettingId::of("acknowledge");
const LOSS_AFTER: SettingId = SettingId::of("loss-after-ms");
const LOSS_REPORTED: SettingId = SettingId::of("loss-reported-ms");

/// A report is a repetition if the log ends this soon after the previous one. A leader repeats its report until it is
/// applied, and so does its successor while the voters are still in doubt.
const REPETITION_MS_MAX: i64 = 1000;

impl Settings {
    /// Whether a write may be acknowledged once all voters hold it in memory.
    pub fn acknowledges_memory(&self) -> bool {
        self.choice(ACKNOWLEDGE) == "memory"
    }

    /// Returns the latest loss report: the time after which writes may be missing, and the time of the report.
    pub fn loss_report(&self) -> Option<(Millis, Millis)> {
        let reported = self.number(LOSS_REPORTED);
        (reported > 0).then(|| (Millis(self.number(LOSS_AFTER)), Millis(reported)))
    }

    /// Records that writes after the timestamp `last` may be missing. A repeated report keeps the earlier time.
    pub fn report_loss(&mut self, last: Millis, now: Millis) {
        let repeated = self.loss_report().filter(|(_, reported)| last.since(*reported) <= REPETITION_MS_MAX);
        self.set_loss_report(repeated.map_or(last, |(after, _)| after), now);
    }

    /// Removes the loss report.
    pub fn forget_loss(&mut self) {
        self.set_loss_report(Millis(0), Millis(0));
    }

    fn set_loss_report(&mut self, after: Millis, reported: Millis) {
        for (id, time) in [(LOSS_AFTER, after), (LOSS_REPORTED, reported)] {
            let value = time.0.max(0).to_string();
            self.set(&[(id.row().name.as_bytes(), value.as_bytes())]).expect("the time is not negative");
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_keyspace::Seed;

    use super::*;
    use crate::State;

    #[test]
    fn a_repeated_report_keeps_its_time_and_survives_a_snapshot() {
        let mut state = State::new(Seed([0; 16]));
        assert_eq!(state.settings.loss_report(), None);
        state.settings.report_loss(Millis(10), Millis(50));
        state.settings.report_loss(Millis(50), Millis(51));
        let mut settings = State::decode(state.capture().encode()).expect("a complete snapshot").settings;
        assert_eq!(settings.loss_report(), Some((Millis(10), Millis(51))));
        settings.report_loss(Millis(6000), Millis(9000));
        assert_eq!(settings.loss_report(), Some((Millis(6000), Millis(9000))));
        settings.forget_loss();
        assert_eq!(settings, Settings::default());
    }
}
