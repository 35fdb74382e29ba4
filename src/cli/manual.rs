//! `quorlock completions` and `quorlock man`: shell completions and man pages, generated from the
//! clap definition.

use std::{fs, io, iter, path::PathBuf};

use clap::{Args, Command};
use clap_complete::Shell;
use clap_mangen::Man;

use crate::cli::{escape::printable_path, exit::Failure, output::print};

#[derive(Args, Debug)]
pub(crate) struct Completions {
    /// The shell to generate completions for.
    #[arg(value_enum)]
    shell: Shell,
}

#[derive(Args, Debug)]
pub(crate) struct Pages {
    /// The directory to write to, which is created if necessary. If ~/.cargo/bin is on the PATH,
    /// `man` searches ~/.cargo/share/man/man1.
    #[arg(value_name = "DIRECTORY")]
    directory: PathBuf,
}

pub(crate) const COMPLETIONS_HELP: &str = "\
To enable completions in every new shell:
  echo 'source <(quorlock completions bash)' >>~/.bashrc
  echo 'source <(quorlock completions zsh)' >>~/.zshrc    # after compinit
  quorlock completions fish >~/.config/fish/completions/quorlock.fish";

pub(crate) fn complete(options: &Completions, mut command: Command) -> Result<u8, Failure> {
    let mut script = Vec::new();
    clap_complete::generate(options.shell, &mut command, "quorlock", &mut script);
    print(script)?;
    Ok(0)
}

pub(crate) fn write_pages(options: &Pages, command: Command) -> Result<u8, Failure> {
    let directory = printable_path(&options.directory);
    let failed =
        |error| Failure::system(format_args!("cannot write the man pages to {directory}: {error}"));
    write(options, command).map_err(failed)?;
    Ok(0)
}

/// Writes one man page for `quorlock` and one for each subcommand.
fn write(options: &Pages, command: Command) -> io::Result<()> {
    fs::create_dir_all(&options.directory)?;
    let mut command = command.disable_help_subcommand(true);
    command.build();
    for command in iter::once(&command).chain(command.get_subcommands()) {
        let man = Man::new(command.clone()).source(concat!("quorlock ", env!("CARGO_PKG_VERSION")));
        let mut page = Vec::new();
        man.render(&mut page)?;
        // The text after the options is preformatted, so turn off line filling (`.nf`).
        let page = String::from_utf8_lossy(&page).replace(".SH EXTRA\n", ".SH NOTES\n.nf\n");
        fs::write(options.directory.join(man.get_filename()), page)?;
    }
    Ok(())
}
