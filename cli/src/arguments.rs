//! Everything that can be typed. Help, completions and man pages come from here and from the files in `commands/`.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, ArgAction, CommandFactory, Parser, Subcommand};

use crate::commands;
use crate::global::{Global, with_resolved_paths};

/// What `--version` prints. Scripts read the number from its second word.
const LONG_VERSION: &str = if cfg!(debug_assertions) {
    concat!(
        env!("CARGO_PKG_VERSION"),
        " (unoptimised; `make build` builds the fast one)"
    )
} else {
    env!("CARGO_PKG_VERSION")
};

/// Use, administer and run Cairn, a distributed file system.
///
/// Absolute cluster paths start with `/`. Relative paths start at your home directory, /user/YOU;
/// create it with `dfs mkdir -p /user/YOU`. Cluster paths may contain the patterns `*`, `?`,
/// `[a-z]`, `{a,b}`, and `**` for any number of directories. Quote them, or the shell expands them
/// against local files first. The command syntax of `hdfs dfs` also works: `dfs -copyFromLocal`,
/// `dfs -rm -r -skipTrash`. A cluster path may be a URI: `cairn:/PATH`, `hdfs:///PATH`,
/// `hdfs://cairn/PATH` or `hdfs://NAMENODE:PORT/PATH`. `cairn://NAME/PATH` is in the cluster of
/// ~/.config/cairn/clusters/NAME.toml or /etc/cairn/clusters/NAME.toml.
///
/// Exit status: 0 on success, 1 on a failure (reported on standard error), 2 on a usage error, 130
/// if interrupted, 141 if the reader of the output, such as `head`, closed the pipe.
#[derive(Debug, Parser)]
#[command(
    name = "dfs",
    bin_name = "dfs",
    version,
    long_version = LONG_VERSION,
    disable_help_flag = true,
    max_term_width = 100
)]
pub(crate) struct Arguments {
    #[command(flatten)]
    pub(crate) global: Global,
    #[command(subcommand)]
    pub(crate) command: Command,
    /// Print help. Some commands use -h for something else; `dfs COMMAND --help` always works.
    #[arg(short = 'h', action = ArgAction::HelpShort, hide = true)]
    short_help: Option<bool>,
}

/// What to do.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    Admin(commands::admin::Admin),
    #[command(alias = "appendToFile")]
    Append(commands::append::Append),
    Backup(commands::backup::Backup),
    Cat(commands::cat::Cat),
    Checksum(commands::checksum::Checksum),
    Chgrp(commands::chown::Chgrp),
    Chmod(commands::chmod::Chmod),
    Chown(commands::chown::Chown),
    #[command(subcommand)]
    Client(commands::client::ClientCommand),
    Concat(commands::concat::Concat),
    Count(commands::count::Count),
    Cp(commands::cp::Cp),
    Df(commands::df::Df),
    Du(commands::du::Du),
    Expire(commands::expire::Expire),
    Find(commands::find::Find),
    #[command(alias = "copyToLocal")]
    Get(commands::get::Get),
    Getfacl(commands::getfacl::Getfacl),
    Getfattr(commands::getfattr::Getfattr),
    Getmerge(commands::getmerge::Getmerge),
    Head(commands::head::Head),
    #[command(subcommand)]
    Limit(commands::limit::Limit),
    Ln(commands::ln::Ln),
    Locks(commands::locks::Locks),
    Login(commands::login::Login),
    Logout(commands::login::Logout),
    Ls(commands::ls::Ls),
    Mkdir(commands::mkdir::Mkdir),
    Mirror(commands::mirror::Mirror),
    Mount(commands::mount::Mount),
    Mv(commands::mv::Mv),
    #[command(alias = "copyFromLocal")]
    Put(commands::put::Put),
    Quota(commands::quota::Quota),
    Storage(commands::storage::Storage),
    Readlink(commands::readlink::Readlink),
    #[command(subcommand)]
    Retention(commands::retention::RetentionCommand),
    Rm(commands::rm::Rm),
    Rmdir(commands::rmdir::Rmdir),
    Setfacl(commands::setfacl::Setfacl),
    Setfattr(commands::setfattr::Setfattr),
    Setrep(commands::setrep::Setrep),
    Snapshot(commands::snapshot::Snapshot),
    Stat(commands::stat::Stat),
    Sync(commands::sync::SyncCommand),
    Tail(commands::tail::Tail),
    Test(commands::test::Test),
    Text(commands::text::Text),
    Token(commands::token::Token),
    Top(commands::top::Top),
    #[command(alias = "touchz")]
    Touch(commands::touch::Touch),
    Trash(commands::trash::Trash),
    Tree(commands::tree::Tree),
    Truncate(commands::truncate::Truncate),
    Umount(commands::umount::Umount),
    #[command(subcommand)]
    Versions(commands::versions::VersionsCommand),
    Watch(commands::watch::Watch),
    Whoami(commands::whoami::Whoami),
    Status(commands::status::Status),
    Fsck(commands::fsck::Fsck),
    HadoopConfig(commands::hadoop_config::HadoopConfig),
    Console(commands::console::Console),
    Up(commands::up::Up),
    Setup(cairn_roles::machine::SetupOptions),
    Join(cairn_roles::machine::JoinOptions),
    Agent(cairn_roles::machine::agent::AgentRole),
    Namenode(commands::namenode::Namenode),
    Datanode(commands::datanode::Datanode),
    Csi(commands::csi::Csi),
    Completions(commands::completions::Completions),
    Man(commands::man::Man),
}

/// The whole grammar: -h is help for every command that has no other use for it.
pub(crate) fn grammar() -> clap::Command {
    with_resolved_paths(with_short_help(Arguments::command(), true))
}

fn with_short_help(command: clap::Command, is_top: bool) -> clap::Command {
    let command = command.mut_subcommands(|command| with_short_help(command, false));
    let is_taken = command.get_arguments().any(|one| {
        one.get_short() == Some('h') || one.is_allow_hyphen_values_set() && one.is_positional()
    });
    if is_top || is_taken {
        return command;
    }
    let help = Arg::new("short_help").short('h');
    command.arg(help.action(ArgAction::HelpShort).hide(true))
}

/// The same error with the usage line that `--help` has: the library's own shows the options that were typed, such as `--cluster`, and
/// not those that there are.
pub(crate) fn with_whole_usage(mut error: clap::Error, line: &[OsString]) -> clap::Error {
    if error.get(ContextKind::Usage).is_some() {
        let mut command = grammar();
        command.build();
        for word in line.iter().skip(1) {
            command = match command.find_subcommand(word) {
                Some(below) => below.clone(),
                None => command,
            };
        }
        let usage = ContextValue::StyledStr(command.render_usage());
        error.insert(ContextKind::Usage, usage);
    }
    // That what begins with a dash may be a value is hardly ever what is missing.
    if error.kind() == ErrorKind::UnknownArgument {
        error.remove(ContextKind::Suggested);
    }
    error
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;

    use clap::FromArgMatches;
    use clap::error::ErrorKind;

    use super::{Arguments, Global, grammar, with_whole_usage};

    fn parse(line: &str) -> Result<Arguments, clap::Error> {
        let line: Vec<OsString> = line.split_whitespace().map(OsString::from).collect();
        let matches = grammar().try_get_matches_from(&line);
        let matches = matches.map_err(|error| with_whole_usage(error, &line))?;
        Arguments::from_arg_matches(&matches)
    }

    fn global(line: &str, variables: &[(&str, &str)]) -> anyhow::Result<Global> {
        let set = |name: &str| {
            let found = variables.iter().find(|(of, _)| *of == name);
            found.map(|(_, value)| OsString::from(value))
        };
        parse(line).unwrap().global.or(set)
    }

    #[test]
    fn options_come_before_variables() {
        let told = [("CAIRN_CLUSTER", "a:1,b:2"), ("CAIRN_USER", "ada")];
        let found = global("dfs ls", &told).unwrap();
        assert_eq!(found.cluster, ["a:1", "b:2"]);
        assert_eq!(found.user.as_deref(), Some("ada"));
        let found = global("dfs ls --cluster c --user bob", &told).unwrap();
        assert_eq!(
            (found.cluster, found.user.as_deref()),
            (vec!["c".to_owned()], Some("bob"))
        );
    }

    #[test]
    fn local_paths_in_options_are_understood_or_refused() {
        let found = global("dfs ls --ca=file:///nowhere/ca.pem", &[]).unwrap();
        assert_eq!(found.ca.unwrap().to_str(), Some("/nowhere/ca.pem"));
        for (line, cause) in [
            ("dfs up --dir [DISK]/x", "storage type"),
            ("dfs datanode --volume /nowhere/1,/nowhere/2", "list"),
            ("dfs admin ca init --dir $DATA/ca", "variable"),
        ] {
            let error = parse(line).unwrap_err().to_string();
            assert!(error.contains(cause), "{line}: {error}");
        }
    }

    #[test]
    fn usage_lines_are_those_of_help() {
        for (line, usage) in [
            ("dfs concat", "dfs concat [OPTIONS] <TARGET> <SOURCES>..."),
            (
                "dfs --cluster a --user b concat",
                "dfs concat [OPTIONS] <TARGET> <SOURCES>...",
            ),
            (
                "dfs chmod -R --cluster a 755",
                "dfs chmod [OPTIONS] <MODE> <PATHS>...",
            ),
            ("dfs put --force", "dfs put [OPTIONS] SOURCE... [TARGET]"),
            (
                "dfs namenode remove --frob",
                "dfs namenode remove [OPTIONS] <ID>",
            ),
        ] {
            let text = parse(line).unwrap_err().to_string();
            assert!(
                text.contains(&format!("\n\nUsage: {usage}\n")) && !text.contains("tip:"),
                "{line}: {text}"
            );
        }
    }

    #[test]
    fn a_token_is_not_outdone_by_a_certificate_of_the_environment() {
        let told = [("CAIRN_CERTIFICATE", "c"), ("CAIRN_KEY", "k")];
        let found = global("dfs ls", &told).unwrap();
        assert!(found.certificate.is_some() && found.key.is_some());
        let found = global("dfs ls --token-file t", &told).unwrap();
        assert!(found.certificate.is_none() && found.key.is_none() && found.is_token_typed);
        for variable in ["CAIRN_TOKEN", "CAIRN_TOKEN_FILE"] {
            let both = [told[0], told[1], (variable, "t")];
            let found = global("dfs ls", &both).unwrap();
            assert!(found.certificate.is_none() && found.is_token_typed);
            let found = global("dfs ls --certificate x", &both).unwrap();
            assert!(found.certificate.is_some() && !found.is_token_typed);
        }
        assert!(global("dfs ls --certificate x", &told).is_ok());
        for line in ["dfs ls --certificate x", "dfs ls --key x"] {
            let error = global(line, &[]).unwrap_err();
            assert!(error.is::<crate::session::Usage>(), "{line}: {error}");
        }
    }

    #[test]
    fn h_is_help_where_it_means_nothing_else() {
        for line in ["dfs put -h", "dfs up -h", "dfs namenode list -h", "dfs -h"] {
            let error = parse(line).map(|_| ()).expect_err(line);
            assert_eq!(error.kind(), ErrorKind::DisplayHelp, "{line}");
        }
        for line in ["dfs ls -h", "dfs df -h", "dfs du -h /", "dfs count -h /"] {
            assert!(parse(line).is_ok(), "{line}");
        }
    }

    #[test]
    fn the_definitions_are_consistent() {
        grammar().debug_assert();
    }

    #[test]
    fn usual_lines_are_understood() {
        for line in [
            "dfs ls",
            "dfs ls -1a /a",
            "dfs rm -rfv --skip-trash /a",
            "dfs rm -i /a",
            "dfs rm -f",
            "dfs cp -av /a /b",
            "dfs mv -v /a /b",
            "dfs mkdir -pv /a",
            "dfs rmdir -pv /a/b",
            "dfs chgrp -R users /a",
            "dfs head -n -3 /a",
            "dfs head -c 2K /a",
            "dfs tail -n +28 /a",
            "dfs tail -F /a",
            "dfs getmerge --nl /a /b x",
            "dfs appendToFile x /a",
            "dfs copyFromLocal -f x /a",
            "dfs copyToLocal /a .",
            "dfs put x",
            "dfs du -d 1 -ac /a",
            "dfs du -sb /a",
            "dfs df /a",
            "dfs setrep -w 2 /a",
            "dfs man ls",
            "dfs ls -lhR /a /b --json",
            "dfs --cluster a:1,b:2 put -f -p x y /z",
            "dfs put - /z --cluster a",
            "dfs get -p /a/* .",
            "dfs cat /a - ",
            "dfs tail -n 20 -f /a",
            "dfs tail -c 1KiB /a",
            "dfs watch -R --json /a",
            "dfs mkdir -p -m 750 /a/b",
            "dfs rm -rf /a",
            "dfs mv --exchange /a /b",
            "dfs cp -r -p /a /b",
            "dfs ln -s -f target /a",
            "dfs find /a -name *.x -type f -size +10M -mtime -3 -maxdepth 2 -print0",
            "dfs find",
            "dfs locks --json /a /b",
            "dfs du -sh /a",
            "dfs df -h",
            "dfs count -h /a",
            "dfs chmod -R -w /a",
            "dfs chmod u=rwX,go-w /a /b",
            "dfs chown -R root:users /a",
            "dfs mount /mnt -f --hard -o ro,nosuid --cluster a",
            "dfs umount -l /mnt",
            "dfs truncate -s -10 /a",
            "dfs setrep -R 2 /a",
            "dfs setfattr -n user.x -v y /a",
            "dfs getfacl -R /a /b",
            "dfs setfacl -R -m user:ada:rw-,default:group::r-x /a /b",
            "dfs setfacl -x user:ada /a",
            "dfs setfacl -b /a",
            "dfs setfacl -k /a",
            "dfs setfacl --set user::rw-,group::r--,other::--- /a",
            "dfs test -e /a",
            "dfs touch -d 2026-01-01 /a",
            "dfs stat --format %n:%s /a",
            "dfs namenode --config x.toml",
            "dfs namenode list",
            "dfs namenode add h:9000 --replace 7",
            "dfs namenode transfer",
            "dfs namenode found",
            "dfs namenode found h:9000",
            "dfs datanode --config x.toml --listen 0.0.0.0:1",
            "dfs datanode decommission 3",
            "dfs up --dir x --namenodes 3 --datanodes 3 --processes",
            "dfs fsck --json",
            "dfs completions bash",
            "dfs admin ca init --dir x",
            "dfs admin ca issue nn1 --role namenode --role datanode --host a --host 10.0.0.1",
            "dfs admin ca revoke a.pem b.pem --dir x",
            "dfs admin ca show a.pem b.pem",
            "dfs token issue ada --lifetime 8h --renewable 48h --out t",
            "dfs token list --json --token-file t --ca ca.pem",
            "dfs token revoke 1 2",
            "dfs token renew 1 --lifetime 2h",
            "dfs token whoami --ca ca.pem --certificate a.pem --key a.key",
            "dfs up --dir x --secure",
            "dfs man --out x",
        ] {
            parse(line).unwrap_or_else(|error| panic!("{line}: {error}"));
        }
    }

    #[test]
    fn what_makes_no_sense_is_a_usage_error() {
        for line in [
            "dfs",
            "dfs frobnicate",
            "dfs put",
            "dfs rm",
            "dfs mv /a",
            "dfs test /a",
            "dfs test -e -d /a",
            "dfs setrep x /a",
            "dfs setfacl /a",
            "dfs setfacl -b -k /a",
            "dfs setfacl -m user:ada:rw-",
            "dfs ls --timeout x",
            "dfs up",
            "dfs up --dir x --namenodes 2",
            "dfs datanode forget x",
            "dfs namenode list --config x.toml",
            "dfs admin ca issue nn1",
            "dfs admin ca issue nn1 --role king",
            "dfs token revoke",
        ] {
            let error = parse(line).map(|_| ()).expect_err(line);
            assert_eq!(error.exit_code(), 2, "{line}");
        }
    }
}
