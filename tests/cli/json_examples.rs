//! Helpers that compare the `--json` output of a subcommand with the example in its help.

use serde_json::Value;

use crate::{output, quorlock, stdout};

/// Returns `true` if `it` has the same JSON shape as `example`. Null matches anything.
pub(crate) fn is_like(it: &Value, example: &Value) -> bool {
    match (it, example) {
        (Value::Object(it), Value::Object(example)) => {
            it.keys().eq(example.keys()) && it.iter().all(|(key, it)| is_like(it, &example[key]))
        }
        (Value::Array(it), Value::Array(example)) => it.iter().all(|it| is_like(it, &example[0])),
        (Value::Null, _) | (_, Value::Null) => true,
        (it, example) => std::mem::discriminant(it) == std::mem::discriminant(example),
    }
}

/// Returns the JSON example in the help of `subcommand`.
pub(crate) fn example(subcommand: &str) -> Value {
    let help = output(&mut quorlock(&[subcommand, "--help"]));
    let (_, example) = stdout(&help).split_once("\n  {\n").expect("an example");
    let (example, _) = example.split_once("\n  }\n").expect("its end");
    serde_json::from_str(&format!("{{{example}}}")).expect("it is JSON")
}

pub(crate) fn lines(output: &std::process::Output) -> Vec<Value> {
    stdout(output).lines().map(|line| serde_json::from_str(line).expect("JSON")).collect()
}
