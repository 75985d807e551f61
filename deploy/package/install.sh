#!/bin/sh
# Installs or upgrades Cairn below /usr/local from the unpacked tarball. Keeps existing settings and starts nothing.
set -eu
cd "$(dirname "$0")"
[ $# -eq 0 ] || { echo "install.sh takes no arguments" >&2; exit 2; }
[ "$(id -u)" = 0 ] || { echo "install.sh needs root; without root, run bin/dfs where it is" >&2; exit 1; }
if [ -e /usr/libexec/cairn/create-user ]; then
  echo "the package cairn is installed; upgrade that, or remove it first" >&2
  exit 1
fi
umask 022

# install(1) unlinks the old program first, so running processes keep theirs.
install -D bin/dfs /usr/local/bin/dfs
find lib share -type f | while read -r file; do install -D -m 644 "$file" "/usr/local/$file"; done
ln -sf /usr/local/bin/dfs /sbin/mount.cairn
ln -sf /usr/local/bin/dfs /sbin/mount.fuse.cairn
for settings in etc/cairn/*.toml; do
  [ -e "/$settings" ] || install -D -m 644 "$settings" "/$settings"
done
./create-user
for old in /etc/systemd/system/cairn-*.service; do
  if [ -f "$old" ]; then echo "warning: $old takes precedence over the installed unit; remove it" >&2; fi
done
if [ -d /run/systemd/system ]; then systemctl daemon-reload; fi
echo "installed $(/usr/local/bin/dfs --version) in /usr/local"
