//! Runs scripts. All servers of a thread share one Lua state, in which no script can leave anything.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;

use mlua::{Function, Lua, LuaOptions, MultiValue, RegistryKey, StdLib, Table, Value};

use crate::commands::{self, OUT_OF_MEMORY};
use crate::reply::{Reply, decimal};
use crate::state::State;

/// One run of a script. It owns the server's state meanwhile.
#[derive(Debug)]
pub(crate) struct Run {
    pub(crate) state: State,
    pub(crate) refusal: Option<Refusal>,
    /// The commands that the script has sent, with those that were refused.
    pub(crate) calls: Vec<Vec<String>>,
    pub(crate) is_read_only: bool,
    pub(crate) has_written: bool,
}

/// Chooses the calls of a script that fail, and their errors.
pub(crate) struct Refusal(pub(crate) Box<Refuses>);

type Refuses = dyn FnMut(usize, &[String]) -> Option<String>;

/// A compiled script.
pub(crate) type Code = Rc<RegistryKey>;

pub(crate) fn compile(text: &str) -> Result<Code, String> {
    ENGINE.with(|engine| {
        if let Some(code) = engine.compiled.borrow().get(text) {
            return Ok(Rc::clone(code));
        }
        let code = engine.compile(text).map_err(|error| match error {
            mlua::Error::SyntaxError { message, .. } => {
                format!("ERR Error compiling script (new function): {message}")
            }
            error => panic!("{error}"),
        })?;
        engine.compiled.borrow_mut().insert(text.to_owned(), Rc::clone(&code));
        Ok(code)
    })
}

/// Returns what the script has returned, or the error that has stopped it.
pub(crate) fn run(
    code: &Code,
    keys: &[String],
    arguments: &[String],
    run: Run,
) -> (Result<Reply, String>, Run) {
    ENGINE.with(|engine| {
        engine.lua.set_app_data(run);
        let outcome = engine.run(code, keys, arguments).unwrap_or_else(|error| panic!("{error}"));
        (outcome, engine.lua.remove_app_data().expect("the run was set above"))
    })
}

impl Run {
    fn call(&mut self, words: Vec<String>) -> Reply {
        assert!(self.calls.len() < MOST_CALLS, "a script does not end: {words:?}");
        let name = words.first().expect("a call names a command").to_ascii_uppercase();
        let refused = self.refusal.as_mut().and_then(|it| it.0(self.calls.len() + 1, &words));
        let reply = if let Some(error) = refused {
            Reply::Error(error)
        } else if self.is_read_only && (commands::writes(&name) || name.ends_with("PUBLISH")) {
            Reply::Error("ERR Write commands are not allowed from read-only scripts.".to_owned())
        } else if self.state.is_full && !self.has_written && commands::needs_memory(&name) {
            Reply::Error(OUT_OF_MEMORY.to_owned())
        } else {
            // Even a write that changes nothing counts.
            self.has_written |= commands::writes(&name);
            commands::execute(&mut self.state, &name, &words[1..])
        };
        self.calls.push(words);
        reply
    }
}

impl fmt::Debug for Refusal {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Refusal")
    }
}

struct Engine {
    lua: Lua,
    runner: RegistryKey,
    environment: RegistryKey,
    compiled: RefCell<BTreeMap<String, Code>>,
}

impl Engine {
    fn new() -> mlua::Result<Self> {
        // A script's `pcall` must not hide the panic about an unknown command.
        let options = LuaOptions::new().catch_rust_panics(false);
        let lua = Lua::new_with(StdLib::MATH | StdLib::STRING | StdLib::TABLE, options)?;
        let prelude = lua.load(include_str!("prelude.lua")).set_name("@prelude");
        let (runner, environment): (Function, Table) =
            prelude.call(lua.create_function(execute)?)?;
        let runner = lua.create_registry_value(runner)?;
        let environment = lua.create_registry_value(environment)?;
        Ok(Self { lua, runner, environment, compiled: RefCell::default() })
    }

    fn compile(&self, text: &str) -> mlua::Result<Code> {
        let environment: Table = self.lua.registry_value(&self.environment)?;
        let chunk = self.lua.load(text).set_name("@user_script").set_environment(environment);
        Ok(Rc::new(self.lua.create_registry_value(chunk.into_function()?)?))
    }

    fn run(
        &self,
        code: &Code,
        keys: &[String],
        arguments: &[String],
    ) -> mlua::Result<Result<Reply, String>> {
        let list =
            |words: &[String]| self.lua.create_sequence_from(words.iter().map(String::as_str));
        let runner: Function = self.lua.registry_value(&self.runner)?;
        let script: Function = self.lua.registry_value(code)?;
        let (is_done, result) = runner.call((script, list(keys)?, list(arguments)?))?;
        Ok(match (is_done, from_lua(result)?) {
            (false, Reply::Text(error)) => Err(error),
            (_, reply) => Ok(reply),
        })
    }
}

/// `redis.pcall`.
#[expect(clippy::needless_pass_by_value, reason = "mlua calls it so")]
fn execute(lua: &Lua, arguments: MultiValue) -> mlua::Result<Value> {
    let word = |argument: &Value| match argument {
        Value::Integer(number) => Some(decimal(*number as f64)),
        Value::Number(number) => Some(decimal(*number)),
        Value::String(text) => Some(text.to_str().expect("a command is UTF-8").to_owned()),
        _ => None,
    };
    let reply = match arguments.iter().map(word).collect() {
        Some(words) => lua.app_data_mut::<Run>().expect("a script is running").call(words),
        None => Reply::Error(BAD_ARGUMENT.to_owned()),
    };
    into_lua(lua, reply)
}

/// Scripts get replies as in RESP2.
fn into_lua(lua: &Lua, reply: Reply) -> mlua::Result<Value> {
    let marked = |name, text: String| lua.create_table_from([(name, text)]).map(Value::Table);
    match reply {
        Reply::Array(items) => {
            let items: mlua::Result<Vec<_>> =
                items.into_iter().map(|it| into_lua(lua, it)).collect();
            lua.create_sequence_from(items?).map(Value::Table)
        }
        Reply::Double(number) => lua.create_string(decimal(number)).map(Value::String),
        Reply::Error(text) => marked("err", text),
        Reply::Integer(number) => Ok(Value::Number(number as f64)),
        Reply::Map(_) => unreachable!("no command of scripts answers with a map"),
        Reply::Nil => Ok(Value::Boolean(false)),
        Reply::Scored(members) => {
            let words = members.into_iter().flat_map(|(member, score)| [member, decimal(score)]);
            lua.create_sequence_from(words).map(Value::Table)
        }
        Reply::Status(text) => marked("ok", text),
        Reply::Text(text) => lua.create_string(text).map(Value::String),
    }
}

fn from_lua(value: Value) -> mlua::Result<Reply> {
    Ok(match value {
        Value::Boolean(true) => Reply::Integer(1),
        Value::Integer(number) => Reply::Integer(number),
        Value::Number(number) => Reply::Integer(number as i64),
        Value::String(text) => Reply::text(&text.to_str()?),
        Value::Table(table) => {
            if let Value::String(text) = table.raw_get("err")? {
                Reply::Error(text.to_str()?.to_owned())
            } else if let Value::String(text) = table.raw_get("ok")? {
                Reply::Status(text.to_str()?.to_owned())
            } else {
                let items = table.sequence_values().map(|item| from_lua(item?));
                Reply::Array(items.collect::<mlua::Result<_>>()?)
            }
        }
        _ => Reply::Nil,
    })
}

thread_local! {
    static ENGINE: Engine = Engine::new().expect("the prelude is sound");
}

const BAD_ARGUMENT: &str = "ERR Lua redis lib command arguments must be strings or integers";
/// A changed script may loop for ever.
const MOST_CALLS: usize = 200_000;
