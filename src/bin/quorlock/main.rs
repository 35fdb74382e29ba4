//! The entry point of the `quorlock` command, which `src/cli/` implements.

use std::process::ExitCode;

fn main() -> ExitCode {
    quorlock::cli::main()
}
