//! A self-contained HTML report: an overview of the run and its faults, and a timeline for each anomaly.

use std::collections::BTreeMap;
use std::fmt::Write;

use quorate_history::{Anomaly, History, Operation, Outcome, Verdict};

/// Dimensions in SVG user units.
const WIDTH: f64 = 1000.0;
const LEFT: f64 = 110.0;
const LANE: f64 = 26.0;
/// Number of time buckets in the overview.
const BUCKETS: usize = 200;

const STYLE: &str = "
body{font:15px/1.5 system-ui,sans-serif;margin:2em auto;max-width:1100px;padding:0 1em;color:#222;background:#fff}
h1{font-size:1.5em}h2{font-size:1.15em;margin-top:2em}svg{width:100%;height:auto;font:11px system-ui,sans-serif}
.fault{fill:#f6c36b;opacity:.45}.ok{fill:#3b7dd8}.refused{fill:#9aa3ad}.unknown{fill:#c9529b}.axis{stroke:#bbb}
.mark{fill:#d22}pre{background:#f5f6f8;padding:.8em;overflow-x:auto;font-size:13px}.good{color:#187a35}.bad{color:#c01818}
@media(prefers-color-scheme:dark){body{color:#ddd;background:#16181c}pre{background:#22252b}svg text{fill:#ddd}}";

/// Renders a checked history as an HTML page.
pub fn page(history: &History, verdict: &Verdict) -> String {
    let mut out = String::from("<!doctype html><html lang=\"en\"><meta charset=\"utf-8\">");
    let word = if verdict.is_valid() { "no anomaly" } else { "anomalies" };
    let class = if verdict.is_valid() { "good" } else { "bad" };
    let _ = write!(
        out,
        "<title>quorate chaos: {word}</title><style>{STYLE}</style><h1>quorate chaos: <span class=\"{class}\">{word}\
         </span></h1><p>{}</p><pre>{}</pre>",
        escape(&history.title),
        escape(&verdict.to_string())
    );
    overview(&mut out, history, verdict);
    for (number, anomaly) in verdict.anomalies.iter().enumerate() {
        let _ = write!(out, "<h2 id=\"a{number}\">{}: {}</h2>", anomaly.kind, escape(&anomaly.text));
        timeline(&mut out, history, anomaly);
    }
    out.push_str("<h2>Faults</h2><pre>");
    for fault in &history.faults {
        let [from, to] = [fault.from, fault.to].map(seconds);
        let _ = writeln!(out, "{from:>9.3}–{to:<9.3} {}", escape(&fault.name));
    }
    out.push_str("</pre><h2>Servers</h2><pre>");
    for (number, server) in history.servers.iter().enumerate() {
        let _ = writeln!(out, "{number}  {}", escape(server));
    }
    out.push_str("</pre></html>\n");
    out
}

fn seconds(micros: u64) -> f64 {
    micros as f64 / 1e6
}

fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}

/// Maps times to x coordinates.
struct Scale {
    from: f64,
    to: f64,
}

impl Scale {
    fn x(&self, micros: u64) -> f64 {
        let part = (seconds(micros) - self.from) / (self.to - self.from);
        LEFT + part.clamp(0.0, 1.0) * (WIDTH - LEFT)
    }

    fn bar(&self, from: u64, to: u64) -> (f64, f64) {
        let x = self.x(from);
        (x, (self.x(to) - x).max(2.0))
    }
}

fn faults(out: &mut String, history: &History, scale: &Scale, height: f64) {
    for fault in &history.faults {
        if seconds(fault.to) < scale.from || seconds(fault.from) > scale.to {
            continue;
        }
        let (x, width) = scale.bar(fault.from, fault.to);
        let name = escape(&fault.name);
        let _ = write!(
            out,
            "<rect class=\"fault\" x=\"{x:.1}\" y=\"14\" width=\"{width:.1}\" height=\"{height:.1}\"><title>{name}</title>\
             </rect><text x=\"{x:.1}\" y=\"10\">{name}</text>"
        );
    }
}

fn axis(out: &mut String, scale: &Scale, y: f64) {
    let _ = write!(out, "<line class=\"axis\" x1=\"{LEFT}\" x2=\"{WIDTH}\" y1=\"{y}\" y2=\"{y}\"/>");
    for (x, time, anchor) in [(LEFT, scale.from, "start"), (WIDTH, scale.to, "end")] {
        let _ = write!(out, "<text x=\"{x}\" y=\"{}\" text-anchor=\"{anchor}\">{time:.3} s</text>", y + 14.0);
    }
}

/// Draws the replies, faults and anomalies of the whole run.
fn overview(out: &mut String, history: &History, verdict: &Verdict) {
    let end = history.operations.iter().map(Operation::returned).max().unwrap_or(1).max(1);
    let scale = Scale { from: 0.0, to: seconds(end) };
    let mut parts = [[0_u32; 3]; BUCKETS];
    for operation in &history.operations {
        let kind = match operation.outcome {
            Outcome::Answered(..) => 0,
            Outcome::Refused(..) => 1,
            Outcome::Unknown(_) => 2,
        };
        let part = operation.returned() as u128 * (BUCKETS as u128 - 1) / u128::from(end);
        parts[usize::try_from(part).unwrap_or(0)][kind] += 1;
    }
    let most = parts.iter().map(|part| part.iter().sum::<u32>()).max().unwrap_or(1).max(1);
    out.push_str("<svg viewBox=\"0 0 1000 150\" role=\"img\"><title>Timeline of the run</title>");
    faults(out, history, &scale, 106.0);
    let width = (WIDTH - LEFT) / BUCKETS as f64;
    for (number, part) in parts.iter().enumerate() {
        let mut y = 120.0;
        for (count, class) in part.iter().zip(["ok", "refused", "unknown"]).filter(|(count, _)| **count > 0) {
            let height = (f64::from(*count) / f64::from(most) * 100.0).max(1.0);
            y -= height;
            let x = LEFT + number as f64 * width;
            let _ = write!(
                out,
                "<rect class=\"{class}\" x=\"{x:.1}\" y=\"{y:.1}\" width=\"{:.1}\" height=\"{height:.1}\"/>",
                width - 0.5
            );
        }
    }
    for (number, anomaly) in verdict.anomalies.iter().enumerate() {
        if let Some(last) = anomaly.operations.iter().filter_map(|at| history.operations.get(*at)).next_back()
        {
            let x = scale.x(last.called);
            let _ = write!(
                out,
                "<a href=\"#a{number}\"><circle class=\"mark\" cx=\"{x:.1}\" cy=\"126\" r=\"4\"><title>{}</title></circle></a>",
                escape(&anomaly.text)
            );
        }
    }
    out.push_str("<text x=\"0\" y=\"70\">replies</text>");
    axis(out, &scale, 132.0);
    out.push_str(
        "</svg><p>Blue: succeeded. Grey: rejected. Pink: unknown outcome. Yellow: fault. Red: anomaly.</p>",
    );
}

/// Draws the operations of an anomaly, one lane per client.
fn timeline(out: &mut String, history: &History, anomaly: &Anomaly) {
    let mut shown: Vec<&Operation> =
        anomaly.operations.iter().filter_map(|at| history.operations.get(*at)).collect();
    shown.sort_by_key(|operation| operation.called);
    let (Some(first), Some(last)) = (shown.first(), shown.iter().map(|operation| operation.returned()).max())
    else {
        return;
    };
    let [from, to] = [first.called, last].map(seconds);
    let margin = ((to - from) * 0.05).max(0.0005);
    let scale = Scale { from: from - margin, to: to + margin };
    let mut lanes: BTreeMap<u32, usize> = BTreeMap::new();
    for operation in &shown {
        let next = lanes.len();
        lanes.entry(operation.client).or_insert(next);
    }
    let height = lanes.len() as f64 * LANE;
    let _ = write!(out, "<svg viewBox=\"0 0 1000 {}\" role=\"img\">", height + 40.0);
    faults(out, history, &scale, height);
    for (client, lane) in &lanes {
        let y = 14.0 + *lane as f64 * LANE;
        let _ = write!(out, "<text x=\"0\" y=\"{}\">client {client}</text>", y + 16.0);
    }
    for operation in &shown {
        let y = 16.0 + lanes[&operation.client] as f64 * LANE;
        let (class, end) = match &operation.outcome {
            Outcome::Answered(at, _) => ("ok", *at),
            Outcome::Refused(at, _) => ("refused", *at),
            Outcome::Unknown(_) => ("unknown", u64::MAX),
        };
        let (x, width) = scale.bar(operation.called, end);
        let text = escape(&operation.to_string());
        let _ = write!(
            out,
            "<rect class=\"{class}\" x=\"{x:.1}\" y=\"{y}\" width=\"{width:.1}\" height=\"20\" rx=\"3\"><title>{text}</title></rect>"
        );
    }
    axis(out, &scale, height + 18.0);
    out.push_str("</svg><pre>");
    for operation in shown {
        let _ = writeln!(out, "{}", escape(&operation.to_string()));
    }
    out.push_str("</pre>");
}

#[cfg(test)]
mod tests {
    use quorate_history::{Action, Fault, KeyOp, Reply, Tolerances, check_history};

    use super::*;

    #[test]
    fn a_page_shows_the_anomaly_and_the_fault_in_it() {
        let operation = |client, called, op, reply| Operation {
            client,
            connection: client,
            server: 0,
            called,
            action: Action::Key { key: "a<b".into(), op },
            outcome: Outcome::Answered(called + 10, reply),
        };
        let history = History {
            title: "a run".into(),
            servers: vec!["127.0.0.1:1".into()],
            operations: vec![
                operation(1, 100, KeyOp::Set("new".into()), Reply::text("OK")),
                operation(2, 300, KeyOp::Get, Reply::Nil),
            ],
            faults: vec![Fault { name: "kill 2".into(), from: 150, to: 200, lasting: false }],
        };
        let page = page(&history, &check_history(&history, &Tolerances::default()));
        assert!(page.contains("not linearizable") && page.contains("a&lt;b: set new → OK"), "{page}");
        assert!(page.matches("kill 2</text>").count() == 2 && !page.contains("a<b"), "{page}");
        // The page loads no external resources.
        assert!(!page.contains("http") && !page.contains("src="), "{page}");
    }
}
