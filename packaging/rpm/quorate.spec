# Packages a prebuilt binary:
#   rpmbuild -bb --define "program target/dist/quorate" --define "source ." --define "quorate_version 0.8.0" quorate.spec
%global debug_package %{nil}
%global _build_id_links none
# Defined here so that rpmbuild also works on distributions other than Fedora.
%global _unitdir /usr/lib/systemd/system

Name:           quorate
Version:        %{quorate_version}
Release:        1
Summary:        Highly available, Redis-compatible in-memory store
License:        Apache-2.0 OR MIT
# Red Hat and SUSE name the package with useradd and groupadd differently.
Requires(pre):  (shadow-utils or shadow)
# From rpm 4.19, the owners of files are requirements. The script before the installation creates them.
Provides:       user(quorate) group(quorate)

%description
Quorate replicates data across three or more nodes with Raft. Clients use any
node as they would a single Redis server. Every acknowledged write is on disk on
a majority of nodes, and clients of the other nodes stay connected when a node
fails.

%install
install -D -m 755 %{program} %{buildroot}/usr/bin/quorate
install -D -m 644 %{source}/packaging/systemd/quorate.service %{buildroot}%{_unitdir}/quorate.service
install -D -m 640 %{source}/packaging/quorate.toml %{buildroot}/etc/quorate/quorate.toml
install -D -m 644 -t %{buildroot}/usr/share/quorate/hsts %{source}/packaging/hsts/*
install -D -m 755 -t %{buildroot}/usr/share/quorate %{source}/packaging/quorate-break
install -D -m 644 -t %{buildroot}/usr/share/quorate/prometheus %{source}/packaging/prometheus/quorate.rules.yml
install -D -m 644 -t %{buildroot}/usr/share/quorate/grafana %{source}/packaging/grafana/quorate.json
%{source}/packaging/install-manual %{buildroot}/usr/share/doc/quorate
%{program} man %{buildroot}/usr/share/man/man1
gzip -9n %{buildroot}/usr/share/man/man1/*
install -d %{buildroot}/usr/share/bash-completion/completions %{buildroot}/usr/share/zsh/site-functions %{buildroot}/usr/share/fish/vendor_completions.d
%{program} completions bash >%{buildroot}/usr/share/bash-completion/completions/quorate
%{program} completions zsh >%{buildroot}/usr/share/zsh/site-functions/_quorate
%{program} completions fish >%{buildroot}/usr/share/fish/vendor_completions.d/quorate.fish
%{source}/packaging/install-notices %{buildroot}/usr/share/licenses/quorate %{version}

%pre
getent group quorate >/dev/null || groupadd --system quorate
getent passwd quorate >/dev/null || useradd --system --gid quorate --home-dir /var/lib/quorate --no-create-home --shell /sbin/nologin quorate

%post
[ -e /var/lib/quorate ] || install -d -m 700 -o quorate -g quorate /var/lib/quorate
[ ! -d /run/systemd/system ] || systemctl daemon-reload

%preun
# $1 is 0 on removal and 1 on upgrade.
if [ "$1" = 0 ] && [ -d /run/systemd/system ]; then systemctl --no-reload disable --now quorate.service; fi

%postun
if [ -d /run/systemd/system ]; then
    systemctl daemon-reload
    [ "$1" = 0 ] || systemctl try-restart quorate.service || :
fi

%files
/usr/bin/quorate
%{_unitdir}/quorate.service
%dir %attr(750, root, quorate) /etc/quorate
%config(noreplace) %attr(640, root, quorate) /etc/quorate/quorate.toml
/usr/share/quorate
%doc /usr/share/doc/quorate
/usr/share/man/man1/quorate*
/usr/share/bash-completion/completions/quorate
/usr/share/zsh/site-functions/_quorate
/usr/share/fish/vendor_completions.d/quorate.fish
%license /usr/share/licenses/quorate
