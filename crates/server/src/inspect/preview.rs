//! A bounded preview of a value of any type, as a table of text.

use quorate_keyspace::{Millis, StreamId, Value};
use serde::Serialize;
use utoipa::ToSchema;

use super::escape::escape_value;

const ROWS_MAX: usize = 100;
const ELEMENT_BYTES_MAX: usize = 512;
const STRING_BYTES_MAX: usize = 16 << 10;

/// The start of a value: 16 KiB of a string, or 100 rows with 512 bytes of each element. A stream starts with its
/// newest entry, and has a row for each field.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Preview {
    /// The encoding, as `OBJECT ENCODING` reports it.
    pub(super) encoding: String,
    /// The column names, such as `field` and `value`.
    pub(super) columns: Vec<String>,
    /// The cells, escaped like key names except for line feeds and tabs. A shortened cell ends with `…`.
    pub(super) rows: Vec<Vec<String>>,
    /// Whether rows were omitted or cells were shortened.
    pub(super) truncated: bool,
}

/// The command that reads a whole value, and its arguments after the key.
pub(super) fn read_command(value: &Value) -> (&'static str, &'static [&'static str]) {
    match value {
        Value::String(_) => ("GET", &[]),
        Value::Hash(_) => ("HGETALL", &[]),
        Value::List(_) => ("LRANGE", &["0", "-1"]),
        Value::Set(_) => ("SMEMBERS", &[]),
        Value::SortedSet(_) => ("ZRANGE", &["0", "-1"]),
        Value::Stream(_) => ("XRANGE", &["-", "+"]),
    }
}

impl Preview {
    pub(super) fn new(value: &Value, now: Millis) -> Preview {
        let encoding = value.encoding_name().to_owned();
        let mut preview = Preview { encoding, columns: Vec::new(), rows: Vec::new(), truncated: false };
        // One more than fits, to detect truncation.
        let wanted = ROWS_MAX + 1;
        let columns: &[&str] = match value {
            Value::String(string) => {
                let cell = string.with_bytes(|bytes| preview.cell(bytes, STRING_BYTES_MAX));
                preview.rows.push(vec![cell]);
                &["value"]
            }
            Value::Hash(hash) => {
                hash.at(now).iter().take(wanted).for_each(|(field, value)| preview.push(&[field, value]));
                &["field", "value"]
            }
            Value::List(list) => {
                for (index, element) in list.iter_from(0).take(wanted).enumerate() {
                    element.with_text(|text| preview.push(&[index.to_string().as_bytes(), text]));
                }
                &["index", "element"]
            }
            Value::Set(set) => {
                set.iter().take(wanted).for_each(|member| member.with_text(|text| preview.push(&[text])));
                &["member"]
            }
            Value::SortedSet(set) => {
                for (member, score) in set.iter().take(wanted) {
                    preview.push(&[score.to_string().as_bytes(), member]);
                }
                &["score", "member"]
            }
            Value::Stream(stream) => {
                let mut entries = stream.entries().range(StreamId::MIN, StreamId::MAX);
                for entry in std::iter::from_fn(|| entries.next_back()).take(wanted) {
                    if preview.rows.len() == ROWS_MAX {
                        preview.truncated = true;
                        break;
                    }
                    let id = entry.id().to_string();
                    entry.for_each(|field, value| preview.push(&[id.as_bytes(), field, value]));
                }
                &["id", "field", "value"]
            }
        };
        preview.columns = columns.iter().map(|name| (*name).to_owned()).collect();
        preview
    }

    fn push(&mut self, cells: &[&[u8]]) {
        if self.rows.len() == ROWS_MAX {
            self.truncated = true;
            return;
        }
        let row = cells.iter().map(|bytes| self.cell(bytes, ELEMENT_BYTES_MAX)).collect();
        self.rows.push(row);
    }

    fn cell(&mut self, bytes: &[u8], bytes_max: usize) -> String {
        if bytes.len() <= bytes_max {
            return escape_value(bytes);
        }
        self.truncated = true;
        escape_value(&bytes[..bytes_max]) + "…"
    }
}
