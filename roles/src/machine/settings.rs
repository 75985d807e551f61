//! Edits the settings in `/etc/cairn` for a machine that joins, and keeps all else that they say.

use std::io;
use std::net::Ipv6Addr;
use std::os::unix::fs::{MetadataExt, chown};
use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use cairn_daemon::disk::RealDisk;
use cairn_daemon::identity::Identity;
use cairn_daemon::users::UserIds;
use cairn_datanode::DatanodeConfig;
use cairn_namenode::config::NamenodeConfig;
use cairn_protocol::config::{self, MachineDirectory, address};
use cairn_protocol::messages::security::MachineDescription;
use serde::de::DeserializeOwned;
use toml_edit::{Array, DocumentMut, table, value};

use super::directory;
use super::options::{NodeOptions, RoleOptions};
use crate::authority::write;

const DIRECTORY: &str = "/etc/cairn";
const DROP_IN: &str = "/etc/systemd/system/cairn-datanode.service.d/volumes.conf";

/// One settings file.
struct File {
    path: PathBuf,
    document: DocumentMut,
}

impl File {
    /// `minimal` stands in for a missing file.
    fn open(name: &str, minimal: &str) -> anyhow::Result<Self> {
        let path = Path::new(DIRECTORY).join(name);
        let text = match config::text::read_to_string(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => minimal.to_owned(),
            text => text.with_context(|| format!("read {}", path.display()))?,
        };
        let document = text
            .parse()
            .with_context(|| format!("read {}", path.display()))?;
        Ok(Self { path, document })
    }

    fn parse<T: DeserializeOwned>(&self) -> anyhow::Result<T> {
        Ok(config::parse(&self.document.to_string(), &self.path)?)
    }

    fn use_machine_directory(&mut self) {
        self.clear("security", &["ca", "certificate", "key"]);
        // Users get S3 keys of their own.
        self.clear("gateway", &["s3_secret_file"]);
        let security = self.document.entry("security").or_insert_with(table);
        security["auth"] = value("tokens");
        security["machine"] = value(MachineDirectory::DEFAULT);
    }

    fn clear(&mut self, section: &str, keys: &[&str]) {
        for key in keys {
            if self
                .document
                .get(section)
                .is_some_and(|it| it.get(key).is_some())
            {
                self.document[section][key] = value("");
            }
        }
    }

    fn store(&self) -> anyhow::Result<()> {
        directory::create(Path::new(DIRECTORY), 0o755)?;
        let old = self.path.metadata().ok();
        let path = self
            .path
            .canonicalize()
            .unwrap_or_else(|_| self.path.clone());
        write(
            &path,
            &self.document.to_string(),
            old.as_ref().map_or(0o644, |it| it.mode() & 0o777),
        )?;
        Ok(old.map_or(Ok(()), |it| chown(&path, Some(it.uid()), Some(it.gid())))?)
    }
}

/// The settings of this machine's nodes, as they are and as they will be.
pub(super) struct Settings {
    namenode_file: File,
    datanode_file: File,
    pub(super) namenode: NamenodeConfig,
    datanode: DatanodeConfig,
    /// The namenode's directory belongs to a cluster.
    pub(super) has_namenode: bool,
    /// A volume does.
    pub(super) has_datanode: bool,
    roles: RoleOptions,
    has_new_volumes: bool,
}

fn belongs_to_cluster(directory: &Path) -> anyhow::Result<bool> {
    let identity = Identity::read(&RealDisk, directory)
        .with_context(|| format!("read {}", directory.display()))?;
    Ok(identity.is_some_and(|it| it.cluster.is_some()))
}

fn host_of(text: &str) -> anyhow::Result<String> {
    Ok(address::split(text)?.0.trim_matches(['[', ']']).to_owned())
}

/// The host with the port of the address `listen`.
fn with_port(host: &str, listen: &str) -> anyhow::Result<String> {
    let port = address::split(listen)?.1.context("`listen` has no port")?;
    Ok(match host.parse::<Ipv6Addr>() {
        Ok(_) => format!("[{host}]:{port}"),
        Err(_) => format!("{host}:{port}"),
    })
}

impl Settings {
    pub(super) fn read() -> anyhow::Result<Self> {
        let namenode_file =
            File::open("namenode.toml", "directory = \"/var/lib/cairn/namenode\"\n")?;
        let minimal = "namenodes = []\nvolumes = [\"/var/lib/cairn/datanode\"]\n";
        let datanode_file = File::open("datanode.toml", minimal)?;
        let (namenode, datanode): (NamenodeConfig, DatanodeConfig) =
            (namenode_file.parse()?, datanode_file.parse()?);
        Ok(Self {
            has_namenode: belongs_to_cluster(&namenode.directory)?,
            // A failed disk must not keep its machine from joining.
            has_datanode: datanode
                .volumes
                .iter()
                .any(|it| belongs_to_cluster(it).unwrap_or(false)),
            namenode_file,
            datanode_file,
            namenode,
            datanode,
            roles: RoleOptions::default(),
            has_new_volumes: false,
        })
    }

    /// Works out the new settings, without storing them. Returns what the certificate must say.
    pub(super) fn plan(
        &mut self,
        mut roles: RoleOptions,
        node: &NodeOptions,
    ) -> anyhow::Result<MachineDescription> {
        roles.namenode |= self.has_namenode;
        roles.datanode |= self.has_datanode || !node.volumes.is_empty();
        roles.s3 |= roles.datanode && !self.datanode.gateway.s3.is_empty();
        let is_node = roles.namenode || roles.datanode;
        if !roles.has_kind() {
            return crate::Usage::error(
                "say what this machine is to be: --namenode, --volume DIR, --datanode or --client",
            );
        }
        ensure!(
            !(roles.client && is_node),
            "--client: this machine has a node's data, or was given a volume"
        );
        let name = crate::host_name();
        let own = node.hosts.first().unwrap_or(&name);
        let mut hosts = node.hosts.clone();
        if roles.namenode {
            hosts.extend(self.plan_namenode(own)?);
        }
        if roles.datanode {
            hosts.extend(self.plan_datanode(own, &node.volumes)?);
        }
        hosts.extend([name.clone(), "localhost".to_owned(), "127.0.0.1".to_owned()]);
        hosts.retain(|_| is_node);
        hosts.sort();
        hosts.dedup();
        self.roles = roles;
        let roles = roles.roles().bits().into();
        let machine = MachineDescription {
            name,
            hosts,
            roles,
            scope: None,
        };
        cairn_namenode::authority::check(&machine).map_err(anyhow::Error::msg)?;
        Ok(machine)
    }

    /// Returns the hosts under which it is reached.
    fn plan_namenode(&mut self, own: &str) -> anyhow::Result<Vec<String>> {
        let file = &mut self.namenode_file;
        file.use_machine_directory();
        if !self.has_namenode
            && self
                .namenode
                .advertise
                .as_deref()
                .unwrap_or_default()
                .is_empty()
        {
            file.document["advertise"] = value(with_port(own, &self.namenode.listen)?);
        }
        self.namenode = file.parse()?;
        self.namenode.advertise.take_if(|it| it.is_empty());
        self.namenode
            .validate()
            .with_context(|| file.path.display().to_string())?;
        Ok(vec![host_of(&self.namenode_address()?)?])
    }

    fn plan_datanode(&mut self, own: &str, disks: &[PathBuf]) -> anyhow::Result<Vec<String>> {
        let file = &mut self.datanode_file;
        file.use_machine_directory();
        if !self.has_datanode && self.datanode.advertise.is_empty() {
            file.document["advertise"] = value(with_port(own, &self.datanode.listen)?);
        }
        if !disks.is_empty() {
            let volumes: Vec<_> = disks
                .iter()
                .map(|it| volume_on(it))
                .collect::<Result<_, _>>()?;
            let mut old = self.datanode.volumes.iter();
            if let Some(left) =
                old.find(|it| !volumes.contains(it) && belongs_to_cluster(it).unwrap_or(false))
            {
                bail!(
                    "{} holds replicas: name it with --volume too",
                    left.display()
                );
            }
            file.document["volumes"] = value(Array::from_iter(
                volumes.iter().filter_map(|it| it.to_str()),
            ));
            self.has_new_volumes = true;
        }
        self.datanode = file.parse()?;
        let mut valid = self.datanode.clone();
        valid.namenodes = vec![with_port("localhost", "[::]:9000")?];
        valid
            .validate()
            .with_context(|| file.path.display().to_string())?;
        self.has_datanode |= valid
            .volumes
            .iter()
            .any(|it| belongs_to_cluster(it).unwrap_or(false));
        let addresses = [cairn_datanode::advertised(&valid, 1), valid.http_advertise];
        addresses
            .iter()
            .filter(|it| !it.is_empty())
            .map(|it| host_of(it))
            .collect()
    }

    pub(super) fn namenode_address(&self) -> anyhow::Result<String> {
        cairn_namenode::advertised(&self.namenode, None)
    }

    pub(super) fn is_namenode(&self) -> bool {
        self.roles.namenode
    }

    /// The systemd units that this machine runs. Those of the nodes start the agent.
    pub(super) fn units(&self) -> &'static str {
        match (self.roles.namenode, self.roles.datanode) {
            (true, true) => "cairn-namenode cairn-datanode",
            (true, false) => "cairn-namenode",
            (false, true) => "cairn-datanode",
            (false, false) => "cairn-agent",
        }
    }

    pub(super) fn store(&mut self, namenodes: &[String], user: &UserIds) -> anyhow::Result<()> {
        let namenodes = value(Array::from_iter(namenodes));
        if self.roles.namenode {
            self.namenode_file.store()?;
        }
        if self.has_new_volumes {
            for volume in self
                .datanode
                .volumes
                .iter()
                .filter(|it| Identity::is_absent(&RealDisk, it))
            {
                directory::create(volume, 0o700)?;
                chown(volume, Some(user.uid), Some(user.gid))?;
            }
            directory::create(&Path::new(DROP_IN).with_file_name(""), 0o755)?;
            write(Path::new(DROP_IN), &drop_in(&self.datanode.volumes), 0o644)?;
        }
        if self.roles.datanode {
            self.datanode_file.document["namenodes"] = namenodes.clone();
            self.datanode_file.store()?;
        }
        let mut cluster = File::open("cluster.toml", "")?;
        cluster.document["namenodes"] = namenodes;
        cluster.use_machine_directory();
        cluster.store()
    }
}

/// A subdirectory is missing while its disk is not mounted, so the datanode never fills the disk
/// beneath the mount point.
fn volume_on(disk: &Path) -> anyhow::Result<PathBuf> {
    let disk = disk
        .canonicalize()
        .with_context(|| format!("--volume {}", disk.display()))?;
    let is_plain = |it: &str| {
        it.chars()
            .all(|it| it.is_ascii_alphanumeric() || "/._-".contains(it))
    };
    ensure!(
        disk.is_dir() && disk.to_str().is_some_and(is_plain),
        "--volume {}: name a directory whose path has only letters, digits and / . _ -",
        disk.display()
    );
    ensure!(
        !["/home", "/root", "/run/user", "/tmp", "/var/tmp"]
            .iter()
            .any(|it| disk.starts_with(it)),
        "--volume {}: the service cannot see home directories or temporary directories",
        disk.display()
    );
    Ok(match Identity::is_absent(&RealDisk, &disk) {
        true => disk.join("cairn"),
        false => disk,
    })
}

/// Lets the service write to its volumes, and makes it wait for their mounts. It starts without a
/// disk that is missing.
fn drop_in(volumes: &[PathBuf]) -> String {
    let mount_points = volumes
        .iter()
        .flat_map(|it| it.ancestors())
        .filter_map(|it| it.to_str()?.strip_prefix('/'));
    let units = mount_points
        .filter(|it| !it.is_empty())
        .map(|it| it.replace('-', "\\x2d").replace('/', "-") + ".mount");
    let paths = Vec::from_iter(volumes.iter().map(|it| format!("-{}", it.display())));
    format!(
        "[Unit]\nAfter={}\n\n[Service]\nReadWritePaths={}\n",
        Vec::from_iter(units).join(" "),
        paths.join(" ")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_drop_in_waits_for_every_mount_above_a_volume() {
        assert_eq!(
            drop_in(&["/data/disk-1/cairn".into()]),
            "[Unit]\nAfter=data-disk\\x2d1-cairn.mount data-disk\\x2d1.mount data.mount\n\n\
             [Service]\nReadWritePaths=-/data/disk-1/cairn\n"
        );
    }

    #[test]
    fn a_file_keeps_its_comments_and_other_settings() {
        let text = "# Ours.\ndirectory = '/n'\n[security]\n# Why.\nauth = 'simple'\nlogin_lifetime = '2h'\n";
        let mut file = File {
            path: PathBuf::new(),
            document: text.parse().unwrap(),
        };
        file.use_machine_directory();
        let settings: NamenodeConfig = file.parse().unwrap();
        settings.security.tls_settings().check().unwrap();
        assert_eq!(settings.security.auth, config::Auth::Tokens);
        assert_eq!(settings.security.login_lifetime.as_secs(), 7200);
        assert!(
            ["# Ours.", "# Why."]
                .iter()
                .all(|it| file.document.to_string().contains(it))
        );
    }
}
