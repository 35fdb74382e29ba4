//! Runs scripts in Lua 5.1, with the conversions and restrictions of Redis.

use std::{cell::RefCell, mem, rc::Rc};

use foldhash::HashMap;
use mlua::{BString, Function, IntoLua, Lua, Table, Value, Variadic};
use smallvec::SmallVec;

use super::{ScriptCall, Server, resp::Reply};
use crate::{redlock::kind::script::Script, types::Time};

thread_local! {
    /// Compiling the scripts takes milliseconds, so all servers of a thread share the result.
    static INTERPRETER: RefCell<Interpreter> = RefCell::new(Interpreter::new());
}

/// Runs `call` on `server`.
pub(super) fn run(server: &mut Server, now: Time, call: &ScriptCall<'_>) -> Reply {
    let mut run = |interpreter: &mut Interpreter| interpreter.run(server, now, call);
    // A guard in another thread-local can be dropped after the interpreter.
    let shared = INTERPRETER.try_with(|interpreter| run(&mut interpreter.borrow_mut()));
    let result = shared.unwrap_or_else(|_| run(&mut Interpreter::new()));
    result.unwrap_or_else(|error| Reply::Error(format!("ERR {error}")))
}

struct Interpreter {
    lua: Lua,
    /// The server of the running script, and its time.
    context: Rc<RefCell<(Server, Time)>>,
    /// The function that `runner.lua` returns.
    runner: Function,
    named: [Option<Function>; Script::ALL.len()],
    by_source: HashMap<Vec<u8>, Function>,
}

impl Interpreter {
    fn new() -> Self {
        let lua = Lua::new();
        let context = Rc::<RefCell<(Server, Time)>>::default();
        let shared = context.clone();
        let command = lua.create_function(move |lua, words: Variadic<Value>| {
            let (server, now) = &mut *shared.borrow_mut();
            let words: SmallVec<_, 8> = words.iter().map(word).collect::<Result<_, _>>()?;
            let words: SmallVec<_, 8> = words.iter().map(SmallVec::as_slice).collect();
            to_lua(lua, server.run(*now, &words))
        });
        let runner = command.and_then(|command| lua.load(RUNNER).call(command));
        let runner = runner.expect("the runner should compile");
        Self { lua, context, runner, named: Default::default(), by_source: HashMap::default() }
    }

    fn run(
        &mut self,
        server: &mut Server,
        now: Time,
        call: &ScriptCall<'_>,
    ) -> mlua::Result<Reply> {
        let script = self.compiled(call)?;
        let words = call.keys.iter().chain(call.args).map(|word| BString::from(*word));
        *self.context.borrow_mut() = (mem::take(server), now);
        let result = self.runner.call((script, call.keys.len(), Variadic::from_iter(words)));
        mem::swap(server, &mut self.context.borrow_mut().0);
        from_lua(result?)
    }

    fn compiled(&mut self, call: &ScriptCall<'_>) -> mlua::Result<Function> {
        let known = match call.script {
            Some(script) => self.named[script.index()].as_ref(),
            None => self.by_source.get(call.source),
        };
        if let Some(function) = known {
            return Ok(function.clone());
        }
        let function = self.lua.load(call.source).set_name("script").into_function()?;
        match call.script {
            Some(script) => self.named[script.index()] = Some(function.clone()),
            None => _ = self.by_source.insert(call.source.into(), function.clone()),
        }
        Ok(function)
    }
}

/// Converts an argument of `redis.call`.
fn word(value: &Value) -> mlua::Result<SmallVec<u8, 64>> {
    match value {
        Value::String(text) => Ok(SmallVec::from(&text.as_bytes()[..])),
        Value::Integer(number) => Ok(number.to_string().as_bytes().into()),
        Value::Number(number) => Ok(number.to_string().as_bytes().into()),
        _ => Err(mlua::Error::runtime("command arguments must be strings or integers")),
    }
}

/// Converts the reply to `redis.call`.
fn to_lua(lua: &Lua, reply: Reply) -> mlua::Result<Value> {
    Ok(match reply {
        Reply::Array(replies) => {
            let table = lua.create_table_with_capacity(replies.len(), 0)?;
            for reply in replies {
                table.raw_push(to_lua(lua, reply)?)?;
            }
            Value::Table(table)
        }
        Reply::Bulk(bytes) => Value::String(lua.create_string(bytes)?),
        Reply::Error(text) => Value::Table(lua.create_table_from([("err", text)])?),
        Reply::Integer(number) => number.into_lua(lua)?,
        Reply::Null => Value::Boolean(false),
        Reply::Ok => Value::Table(lua.create_table_from([("ok", "OK")])?),
    })
}

/// Converts the result of a script.
fn from_lua(value: Value) -> mlua::Result<Reply> {
    Ok(match value {
        Value::Boolean(true) => Reply::Integer(1),
        Value::Integer(number) => Reply::Integer(number),
        Value::String(text) => Reply::Bulk(text.as_bytes().to_vec()),
        Value::Table(table) => from_table(&table)?,
        _ => Reply::Null,
    })
}

fn from_table(table: &Table) -> mlua::Result<Reply> {
    if let Some(text) = table.raw_get("err")? {
        Ok(Reply::Error(text))
    } else if table.contains_key("ok")? {
        Ok(Reply::Ok)
    } else {
        let replies = table.sequence_values().map(|value| from_lua(value?));
        Ok(Reply::Array(replies.collect::<Result<_, _>>()?))
    }
}

const RUNNER: &str = include_str!("runner.lua");
