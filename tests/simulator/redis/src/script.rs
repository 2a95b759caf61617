//! The hash and the title of a script, worked out once for each thread.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

#[derive(Debug)]
pub(crate) struct Script {
    pub(crate) text: Rc<str>,
    pub(crate) hash: String,
    /// What stands for the script in a trace.
    pub(crate) title: String,
}

impl Script {
    pub(crate) fn of(text: &str) -> Rc<Self> {
        KNOWN.with_borrow_mut(|known| {
            if let Some(script) = known.get(text) {
                return Rc::clone(script);
            }
            let hash = sha1_smol::Sha1::from(text).digest().to_string();
            let script = Rc::new(Self { text: text.into(), hash, title: title(text) });
            known.insert(Rc::clone(&script.text), Rc::clone(&script));
            script
        })
    }
}

/// The first words of the script's header. Scripts begin with helpers that they share, so the header
/// is the first comment that says what is returned, and does not describe a function.
fn title(text: &str) -> String {
    let is_header =
        |part: &&str| part.contains("\n-- Returns") && !part.contains("\nlocal function");
    let parts = text.split("\n\n").flat_map(|part| part.rsplit("\nend\n").next());
    let header = parts.into_iter().find(is_header).unwrap_or(text);
    let line = header.trim_start().lines().next().unwrap_or_default().trim_start_matches("-- ");
    let words = line.split(['.', ',', ':']).next().unwrap_or_default();
    format!("<{words}>")
}

thread_local! {
    static KNOWN: RefCell<BTreeMap<Rc<str>, Rc<Script>>> = RefCell::default();
}
