# Packs the tree that scripts/package has laid out. That script defines cairn_version and tree.
%global debug_package %{nil}
%global __os_install_post %{nil}
%global _build_id_links none
%global _binary_payload w6.gzdio
%global __requires_exclude_from ^/usr/share/doc/

Name: cairn
Version: %{cairn_version}
Release: 1
Summary: Distributed file system in the line of HDFS and GFS
License: Apache-2.0 AND BSD-2-Clause AND BSD-3-Clause AND ISC AND MIT AND Unicode-3.0
Requires(post): /usr/sbin/useradd, /usr/sbin/groupadd, /usr/bin/find, /usr/bin/install
Recommends: fuse3
Suggests: krb5-libs

%description
Namenodes replicate the namespace with Raft, and datanodes keep replicas of
the data. Clients use a FUSE mount, the dfs command, hdfs://, WebHDFS or S3.

The program dfs plays every role. No service is enabled or started.

%install
cp -a %{tree}/. %{buildroot}/

%post
set -- configure
%include %{hooks}/postinst

%preun
# The argument counts the versions that remain, so an upgrade stops nothing.
if [ "$1" = 0 ]; then
  set -- remove
  # A removal renames edited settings. Without them, a later installation would start the nodes unsecured.
  for settings in /etc/cairn/*.toml; do
    if [ -f "$settings" ]; then ln -f "$settings" "$settings.kept" || cp -p "$settings" "$settings.kept"; fi
  done
fi
%include %{hooks}/prerm

%postun
for kept in /etc/cairn/*.toml.kept; do
  settings=${kept%%.kept}
  if [ "$1" != 0 ] || [ ! -f "$kept" ]; then continue; fi
  if [ "$kept" -ef "$settings.rpmsave" ]; then rm "$settings.rpmsave" && echo "cairn: $settings stays in place"; fi
  if [ -e "$settings" ]; then rm "$kept"; else mv "$kept" "$settings"; fi
done
%include %{hooks}/postrm

%files
/usr/bin/dfs
/usr/sbin/mount.cairn
/usr/sbin/mount.fuse.cairn
/usr/lib/systemd/system/cairn-*
/usr/libexec/cairn
/usr/share/bash-completion/completions/dfs
/usr/share/fish/vendor_completions.d/dfs.fish
/usr/share/zsh/site-functions/_dfs
%doc /usr/share/doc/cairn
%doc /usr/share/man/man1/dfs*
%dir /etc/cairn
%config(noreplace) /etc/cairn/*.toml
