# Repacks the release tarball. packaging/release defines release_version, release_date and packager.

# The programs are already stripped, and may be for another architecture.
%global __strip /bin/true
%global __brp_strip_comment_note %{nil}
%global debug_package %{nil}
%global _build_id_links none
%global _binary_payload w6.xzdio
%global _docdir_fmt %%{NAME}
%global _buildhost zkfast

Name: zkfast
Version: %{release_version}
Release: 1
Summary: Coordination server that replaces Apache ZooKeeper
Group: System Environment/Daemons
License: Apache-2.0 AND BSD-3-Clause AND ISC AND MIT AND Unicode-3.0 AND Zlib
Source0: zkfast-%{version}-linux-%{_target_cpu}.tar.gz
Source1: zkfast.default
Source2: zkfast.logrotate
Source3: zoo.cfg
Requires(pre): /usr/sbin/useradd
Recommends: logrotate
Suggests: krb5-libs

%description
zkfast speaks the protocols of Apache ZooKeeper, and reads its configuration
and its data directories. It runs alone or as an ensemble, and needs no Java.

This package has the server, a load generator and a systemd service.
The service is not started on installation.

%prep
%setup -q -n zkfast-%{version}-linux-%{_target_cpu}

%build

%install
install -D -t %{buildroot}/usr/bin bin/zkfast bin/loadgen
install -D -m 644 %{SOURCE3} %{buildroot}/etc/zkfast/zoo.cfg
install -D -m 644 %{SOURCE1} %{buildroot}/etc/default/zkfast
install -D -m 644 %{SOURCE2} %{buildroot}/etc/logrotate.d/zkfast
install -D -m 644 -t %{buildroot}/usr/lib/systemd/system zkfast.service
install -D -m 644 -t %{buildroot}/usr/share/man/man1 share/man/man1/*
gzip -9n %{buildroot}/usr/share/man/man1/*
install -D -m 644 -t %{buildroot}/usr/share/bash-completion/completions share/bash/*
install -D -m 644 -t %{buildroot}/usr/share/zsh/site-functions share/zsh/*
install -D -m 644 -t %{buildroot}/usr/share/fish/vendor_completions.d share/fish/*
install -d %{buildroot}/var/lib/zkfast %{buildroot}/var/log/zkfast

%pre
getent passwd zkfast > /dev/null ||
    useradd --system --user-group --home-dir /var/lib/zkfast --shell /sbin/nologin zkfast

%post
# The operator starts and restarts the service: an upgrade of all hosts at once must not take the quorum down.
if [ -d /run/systemd/system ]; then systemctl daemon-reload || true; fi

%preun
if [ "$1" = 0 ] && [ -d /run/systemd/system ]; then systemctl disable --now zkfast || true; fi

%files
%license LICENSE THIRD-PARTY-LICENSES.txt
%doc *.md docs monitoring
%dir /etc/zkfast
%config(noreplace) /etc/zkfast/zoo.cfg
%config(noreplace) /etc/default/zkfast
%config(noreplace) /etc/logrotate.d/zkfast
/usr/bin/*
/usr/lib/systemd/system/zkfast.service
%doc /usr/share/man/man1/*
/usr/share/bash-completion/completions/*
/usr/share/zsh/site-functions/*
/usr/share/fish/vendor_completions.d/*
# rpm keeps a directory that is not empty.
%dir %attr(0750, zkfast, zkfast) /var/lib/zkfast
%dir %attr(0750, zkfast, zkfast) /var/log/zkfast

%changelog
* %{release_date} %{packager} - %{version}-1
- Package of zkfast %{version}.
