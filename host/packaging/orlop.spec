# The files arrive built, stripped and compressed.
%global __os_install_post %{nil}
%global debug_package %{nil}
%global _build_id_links none

Name: orlop
Version: @VERSION@
Release: 1
Summary: Kubernetes-compatible cluster in one binary
License: Apache-2.0
AutoReqProv: no
Requires: glibc >= @LIBC@, (runc or crun >= 1.8), iptables, kmod, ca-certificates, tar
Recommends: apparmor-parser, wireguard-tools

%description
Orlop contains the store, API server, scheduler, controllers and node agent.
Scheduling, controllers and admission checks are WebAssembly plugins that can
be replaced while the cluster runs.

%install
mkdir -p %{buildroot}/usr %{buildroot}/etc/orlop/policies
cp -a "%{tree}/bin" "%{tree}/lib" "%{tree}/share" %{buildroot}/usr/
mv %{buildroot}/usr/share/zsh/vendor-completions %{buildroot}/usr/share/zsh/site-functions
install -m 600 "%{tree}/share/orlop/orlop.env" %{buildroot}/etc/orlop/

%post
. /usr/share/orlop/remove.sh
if ! check_upgrade /usr/bin/orlop; then
    echo "The previous version of Orlop keeps running. Correct the above before this host restarts," >&2
    echo "and then run: sudo systemctl daemon-reload && sudo systemctl try-restart 'orlop-*'" >&2
    exit 1
fi
if [ -d /run/systemd/system ]; then
    systemctl daemon-reload
    systemctl try-restart orlop-server.service orlop-agent.service orlop-supervisor.service
fi
# The host could become a master or a worker, so no service is started automatically.
[ "$1" != 1 ] || echo "Start a cluster: sudo systemctl enable --now orlop-server && sudo orlop kubeconfig"

%preun
[ "$1" = 0 ] || exit 0
. /usr/share/orlop/remove.sh
stop_node /usr/bin/orlop || exit
! is_data "$(data_dir)" || echo "The cluster's data is kept in $(data_dir)."

%postun
[ ! -d /run/systemd/system ] || systemctl daemon-reload

%files
%dir /etc/orlop
%dir /etc/orlop/policies
%config(noreplace) /etc/orlop/orlop.env
/usr/bin/orlop
/usr/lib/systemd/system/orlop-*.service
/usr/share/bash-completion/completions/orlop
/usr/share/doc/orlop
/usr/share/fish/vendor_completions.d/orlop.fish
/usr/share/man/man1/orlop*
/usr/share/orlop
/usr/share/zsh/site-functions/_orlop
