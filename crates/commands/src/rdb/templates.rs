//! Hashes of Redis 8.10 that have the names of their fields in common with others: a template.
//!
//! ```text
//! hash   := fields values
//! fields := 0 listpack:string | 1 count name*      numbers are lengths
//! values := listpack:string                        of type 29; its first element is a number that says nothing here
//!         | value*                                 of type 31, as many as there are fields
//! ```
//!
//! A file has the names apart from its hashes; reading those is left to the reader of files.

use std::borrow::Cow;

use super::kind::HASH_TEMPLATE_LISTPACK;
use super::{Error, Reader, Source, packed};

const CORRUPT: Error = Error::Corrupt("a hash with a template");

/// Gives each field and its value to `insert`.
pub(super) fn load(
    kind: u8,
    reader: &mut Reader<'_>,
    mut insert: impl FnMut(&[u8], &[u8]) -> Result<(), Error>,
) -> Result<(), Error> {
    let fields = fields(reader)?;
    if kind != HASH_TEMPLATE_LISTPACK {
        return fields.iter().try_for_each(|field| insert(field, &reader.string()?));
    }
    let mut left = fields.iter();
    let mut is_value = false;
    packed::listpack(&reader.string()?, &mut |value| {
        if !std::mem::replace(&mut is_value, true) {
            return Ok(());
        }
        insert(left.next().ok_or(CORRUPT)?, value)
    })?;
    if left.next().is_some() { Err(CORRUPT) } else { Ok(()) }
}

fn fields<'a>(reader: &mut Reader<'a>) -> Result<Vec<Cow<'a, [u8]>>, Error> {
    let (mut fields, budget) = (Vec::new(), reader.budget());
    match reader.length()? {
        0 => packed::listpack(&reader.string()?, &mut |field| {
            fields.push(Cow::Owned(field.to_vec()));
            budget.check(2 * size_of_val(&fields[..]))
        })?,
        1 => {
            for _ in 0..reader.length()? {
                fields.push(reader.string()?);
                budget.check(2 * size_of_val(&fields[..]))?;
            }
        }
        _ => return Err(CORRUPT),
    }
    Ok(fields)
}
