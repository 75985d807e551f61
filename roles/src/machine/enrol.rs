//! `dfs setup`, `dfs join` and the start of `dfs admin secure`. None of them starts a service.

use std::io::{self, BufRead, IsTerminal, Read, Write};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use cairn_client::discovery::DEFAULT_PORT;
use cairn_client::{ClusterConfig, LoginConnection};
use cairn_daemon::Clock;
use cairn_daemon::authority::{describe, generate_key, request, requested_key};
use cairn_daemon::users::{NameService, UserIds};
use cairn_namenode::authority;
use cairn_protocol::Method;
use cairn_protocol::config::{Auth, MachineDirectory, MachineState, NamenodeStep, address};
use cairn_protocol::join_token::JoinToken;
use cairn_protocol::messages::common::Caller;
use cairn_protocol::messages::security::{
    ClusterAuthority, Enrolment, JoinRequest, MachineDescription,
};
use cairn_protocol::net::{self, Openness, Role, Roles, Tls};
use rustix::termios::{LocalModes, OptionalActions, tcgetattr, tcsetattr};
use tokio::time::timeout;

use super::directory;
use super::options::{JoinOptions, NodeOptions, RoleOptions, SetupOptions};
use super::renewal::{connect_for_renewal, reachable};
use super::settings::Settings;

const SERVICE_USER: &str = "cairn";
const FIRST_TOKEN_LIFETIME: Duration = Duration::from_secs(24 * 3600);

/// The nodes of a running cluster dial a lost namenode at least once in this time.
const KNOCK_INTERVAL: Duration = Duration::from_millis(2500);

/// This machine, before anything is written.
struct Machine {
    directory: MachineDirectory,
    user: UserIds,
    settings: Settings,
}

impl Machine {
    async fn inspect() -> anyhow::Result<Self> {
        ensure!(
            rustix::process::geteuid().is_root(),
            "this command writes to /etc/cairn and /var/lib: run it with sudo. `dfs up` starts a cluster without root"
        );
        let user = NameService::default().user(SERVICE_USER).await?;
        Ok(Self {
            directory: MachineDirectory(MachineDirectory::DEFAULT.into()),
            user: user.context(
                "there is no user `cairn`: install Cairn from its package or its tarball first",
            )?,
            settings: Settings::read()?,
        })
    }

    /// Certifies this machine with a CA that is at hand.
    fn certify(
        &self,
        authority: &ClusterAuthority,
        description: &MachineDescription,
    ) -> anyhow::Result<Enrolment> {
        let public_key = requested_key(&request(&directory::key(&self.directory)?)?)?;
        Ok(authority::enrol(
            authority,
            description,
            &public_key,
            &Clock::system(),
        )?)
    }

    /// The state comes last, so that a command that was interrupted can be repeated.
    fn store(&mut self, enrolment: &Enrolment, state: &MachineState) -> anyhow::Result<()> {
        if enrolment.new_authority.is_none() && self.directory.new_authority().exists() {
            std::fs::remove_file(self.directory.new_authority())?;
        }
        directory::store_certificate(&self.directory, enrolment)?;
        directory::give(&self.directory.0, &self.user)?;
        self.settings.store(&state.namenodes, &self.user)?;
        directory::store_state(&self.directory, state)?;
        directory::give(&self.directory.0, &self.user)
    }

    fn next_command(&self, was_running: bool) -> String {
        match (was_running, self.settings.units()) {
            (true, units) => format!("sudo systemctl restart {units}"),
            (false, units) => format!("sudo systemctl enable --now {units}"),
        }
    }
}

fn first_token(authority: &ClusterAuthority) -> anyhow::Result<JoinToken> {
    let any = RoleOptions {
        namenode: true,
        ..RoleOptions::default()
    };
    Ok(authority::join_token(
        authority,
        &[],
        (any.permitted(), &Default::default()),
        FIRST_TOKEN_LIFETIME,
        &Clock::system(),
    )?)
}

/// Prepares the first machine of a new cluster, or of one that was recovered from a backup.
pub async fn setup(options: SetupOptions) -> anyhow::Result<()> {
    let mut machine = Machine::inspect().await?;
    ensure!(
        !machine.directory.state_file().exists(),
        "this machine belongs to a cluster already ({}); `sudo dfs admin join-token` prints a token for another machine",
        machine.directory.0.display()
    );
    let roles = RoleOptions {
        namenode: true,
        datanode: options.datanode,
        ..RoleOptions::default()
    };
    let description = machine.settings.plan(roles, &options.node)?;
    let (settings, own) = (&machine.settings, machine.settings.namenode_address()?);
    let authority = match options.recovered {
        true => read_recovered(&machine)?,
        false => {
            ensure!(
                !settings.has_namenode && !settings.has_datanode,
                "this machine has the data of a cluster: `sudo dfs join` returns it to that cluster, and \
                 `sudo dfs admin secure` secures an open one"
            );
            expect_no_cluster(&settings.namenode.listen).await?;
            authority::create(options.certificate_lifetime, &Clock::system())?
        }
    };
    let mut enrolment = machine.certify(&authority, &description)?;
    enrolment.new_authority = (!options.recovered).then(|| authority.clone());
    let state = MachineState {
        namenodes: vec![own.clone()],
        openness: Openness::Closed,
        generation: authority.generation,
        pending: (!options.recovered).then(|| NamenodeStep::Found(own.clone())),
    };
    machine.store(&enrolment, &state)?;
    if options.recovered {
        return Ok(writeln!(
            io::stdout(),
            "This machine is set up. Start it:\n\n    {}\n\n`sudo dfs admin join-token` then prints tokens for other machines.",
            machine.next_command(false)
        )?);
    }
    Ok(writeln!(
        io::stdout(),
        "This machine is set up. Start it:\n\n    {}\n\nThen join each other node, or leave out `--namenode` \
         for one that only stores data:\n\n    sudo dfs join {own} --namenode --volume DIR\n\nA machine that only uses \
         the cluster takes `--client` instead of both options. The command asks\nfor this token, which is valid for \
         a day and gives its bearer all rights:\n\n    {}",
        machine.next_command(false),
        first_token(&authority)?
    )?)
}

fn read_recovered(machine: &Machine) -> anyhow::Result<ClusterAuthority> {
    let namenode = &machine.settings.namenode;
    let missing = || {
        format!(
            "{} has no recovered metadata with a CA: run `dfs namenode recover` first",
            namenode.directory.display()
        )
    };
    ensure!(machine.settings.has_namenode, missing());
    let read = authority::read_recovered(namenode);
    // Opening the metadata has created files.
    directory::give(&namenode.directory, &machine.user)?;
    read?.with_context(missing)
}

/// A machine that has lost its disk looks new, but the other nodes still dial it.
async fn expect_no_cluster(listen: &str) -> anyhow::Result<()> {
    let listener = net::listen(listen)
        .await
        .with_context(|| format!("listen on {listen}"))?;
    if let Ok(Ok((_, from))) = timeout(KNOCK_INTERVAL, net::accept(&listener)).await {
        bail!(
            "{} is trying to reach a namenode here, so a cluster seems to exist: run `sudo dfs join` with \
             another of its namenodes. To create a new cluster all the same, stop that machine's services first",
            from.ip()
        );
    }
    Ok(())
}

/// Creates the CA of an open cluster, on the machine of one of these namenodes.
pub async fn begin_securing(
    namenodes: Vec<String>,
    node: &NodeOptions,
    lifetime: Duration,
) -> anyhow::Result<()> {
    let mut machine = Machine::inspect().await?;
    ensure!(
        machine.settings.has_namenode,
        "run this on the machine of a namenode"
    );
    let security = &machine.settings.namenode.security;
    let has_begun = security.auth == Auth::Tokens && machine.directory.state_file().exists();
    let authority = if has_begun {
        let waiting = authority::read_new(&machine.directory)?;
        waiting.context("all namenodes have joined; `sudo dfs admin join-token` prints a token for other machines")?
    } else {
        let authority = authority::create(lifetime, &Clock::system())?;
        let description = machine.settings.plan(RoleOptions::default(), node)?;
        let own = machine.settings.namenode_address()?;
        ensure!(
            namenodes.contains(&own),
            "this machine's namenode, {own}, is no member of that cluster"
        );
        let mut enrolment = machine.certify(&authority, &description)?;
        enrolment.new_authority = Some(authority.clone());
        let state = MachineState {
            namenodes,
            openness: Openness::Open,
            generation: 0,
            pending: None,
        };
        machine.store(&enrolment, &state)?;
        writeln!(
            io::stdout(),
            "This machine has a certificate now. Restart its nodes:\n\n    {}\n",
            machine.next_command(true)
        )?;
        authority
    };
    Ok(writeln!(
        io::stdout(),
        "Run `sudo dfs join {}` on each other machine, one at a time and the namenodes first. Add\n`--client` \
         on one that runs no node. The command asks for this token, which is valid for a day\nand gives its bearer \
         all rights:\n\n    {}",
        machine.settings.namenode_address()?,
        first_token(&authority)?
    )?)
}

/// The roles of a joined machine, as users know them.
pub fn role_names(bits: u32) -> Vec<&'static str> {
    let roles = Roles::from_bits(bits).iter();
    let chosen = roles.filter(|it| !matches!(it, Role::Machine | Role::Scoped));
    Vec::from_iter(["client"].into_iter().chain(chosen.map(Role::name)))
}

/// Obtains this machine's certificate, and writes its settings.
pub async fn join(options: JoinOptions, patience: Duration) -> anyhow::Result<()> {
    let mut machine = Machine::inspect().await?;
    let description = machine.settings.plan(options.roles, &options.node)?;
    let address = match address::split(&options.address)? {
        (host, None) => format!("{host}:{DEFAULT_PORT}"),
        (_, Some(_)) => options.address,
    };
    let token: JoinToken = read_token().context("read the join token")?.parse()?;
    let config = ClusterConfig {
        tls: Some(Tls::for_join(token.authority())?),
        ..crate::client_config(
            vec![address.clone()],
            Caller::default(),
            "dfs join",
            patience,
        )
    };
    let old_certificate = directory::read(&machine.directory.certificate()).ok();
    // A clone of a joined machine must not take the identity of the original.
    let is_renamed = old_certificate
        .is_some_and(|it| describe(it.as_bytes()).is_ok_and(|it| it.name != description.name));
    let key = match is_renamed {
        true => generate_key()?,
        false => directory::key(&machine.directory)?,
    };
    let request = JoinRequest {
        token: token.to_string(),
        machine: description,
        request: request(&key)?,
    };
    let joined = LoginConnection::new(&config)?
        .call_internal(Method::Join, &request)
        .await;
    let enrolment: Enrolment =
        joined.map_err(|it| anyhow::anyhow!("join {address}: {}", it.cause()))?;
    let settings = &machine.settings;
    let is_new_namenode = settings.is_namenode() && !settings.has_namenode;
    let state = MachineState {
        namenodes: reachable(&enrolment.namenodes, &address),
        openness: enrolment.openness(),
        generation: enrolment.generation,
        pending: is_new_namenode
            .then(|| settings.namenode_address().map(NamenodeStep::Add))
            .transpose()?,
    };
    let was_running = settings.has_namenode || settings.has_datanode;
    let was_joined = machine.directory.state_file().exists();
    if was_running && was_joined {
        expect_own_cluster(&machine.directory, &address).await?;
    }
    if is_renamed {
        directory::store_key(&machine.directory, &key)?;
    }
    machine.store(&enrolment, &state)?;
    let mut out = io::stdout();
    let mut next = machine.next_command(was_running);
    if was_joined {
        next = format!("sudo systemctl restart cairn-agent\n    {next}");
    }
    writeln!(
        out,
        "This machine has joined, with the roles {}. Now run:\n\n    {next}",
        role_names(request.machine.roles).join(", ")
    )?;
    if is_renamed {
        writeln!(
            out,
            "\nIt has a new name, and so a new key. Mount again, and restart programs that use the cluster."
        )?;
    }
    if state.openness != Openness::Closed {
        writeln!(
            out,
            "\nOnce all namenodes have joined, reload each mount, and restart other programs that use the cluster."
        )?;
    }
    Ok(())
}

/// Fails unless the CA that a machine knows has certified the namenode at `address`, or a successor has.
async fn expect_own_cluster(machine: &MachineDirectory, address: &str) -> anyhow::Result<()> {
    let connected = connect_for_renewal(address, &directory::read(&machine.ca())?).await;
    connected.map(drop).with_context(|| {
        format!(
            "this machine has a node's data, and {address} seems to belong to another cluster. If it is the same one, \
             delete {} and join again",
            machine.0.display()
        )
    })
}

/// One line of standard input, which a terminal does not echo.
fn read_token() -> io::Result<String> {
    let (input, mut line) = (io::stdin(), String::new());
    let terminal = input.is_terminal().then(|| tcgetattr(&input)).transpose()?;
    if let Some(mut silent) = terminal.clone() {
        silent.local_modes.remove(LocalModes::ECHO);
        silent.local_modes.insert(LocalModes::ECHONL);
        tcsetattr(&input, OptionalActions::Now, &silent)?;
        write!(io::stderr(), "Join token: ")?;
    }
    let read = input.lock().take(4096).read_line(&mut line);
    terminal.map_or(Ok(()), |it| tcsetattr(&input, OptionalActions::Now, &it))?;
    read.map(|_| line.trim_start_matches('\u{feff}').to_owned())
}
