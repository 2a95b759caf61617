//! Fields of queries and forms.

use std::borrow::Cow;

use crate::util::percent;

/// The decoded field `name` of `a=1&b=2`. `None` if it is missing or not UTF-8.
pub(super) fn field<'a>(form: &'a str, name: &str) -> Option<Cow<'a, str>> {
    let mut fields = form.split('&').filter_map(|field| field.split_once('='));
    let (_, value) = fields.find(|(other, _)| *other == name)?;
    percent::field(value).ok()
}
