# The packages for Debian and RPM; "make packages" fills in the ${VARIABLES}.
name: kvorum
arch: ${ARCH}
version: ${VERSION}
release: 1
section: net
priority: optional
maintainer: The kvorum authors
license: Apache-2.0
description: |-
  Strongly consistent key-value store that speaks etcd's API
  Server and client in one program, also under the names etcd, etcdctl and
  etcdutl. The server does not start automatically after installation.

scripts:
  postinstall: ${SOURCE}/deploy/packages/postinstall.sh
  preremove: ${SOURCE}/deploy/packages/preremove.sh
  postremove: ${SOURCE}/deploy/packages/postremove.sh

contents:
  - { src: "${TREE}/bin/kvorum", dst: /usr/bin/kvorum }
  - { src: kvorum, dst: /usr/bin/etcd, type: symlink }
  - { src: kvorum, dst: /usr/bin/etcdctl, type: symlink }
  - { src: kvorum, dst: /usr/bin/etcdutl, type: symlink }
  - { src: "${SOURCE}/deploy/systemd/kvorum.service", dst: /usr/lib/systemd/system/kvorum.service }
  - { src: "${SOURCE}/deploy/systemd/kvorum-witness.service", dst: /usr/lib/systemd/system/kvorum-witness.service }
  - { src: "${SOURCE}/deploy/systemd/kvorum-proxy.service", dst: /usr/lib/systemd/system/kvorum-proxy.service }
  - { src: "${SOURCE}/deploy/systemd/kvorum-sync@.service", dst: "/usr/lib/systemd/system/kvorum-sync@.service" }
  - { src: "${SOURCE}/deploy/systemd/kvorum-register@.service", dst: "/usr/lib/systemd/system/kvorum-register@.service" }
  - { src: "${SOURCE}/deploy/systemd/kvorum-agents.target", dst: /usr/lib/systemd/system/kvorum-agents.target }
  - { src: "${SOURCE}/deploy/systemd/etcd.conf", dst: /etc/etcd/etcd.conf, type: config|noreplace, file_info: { mode: 0640 } } # may contain passwords
  - { src: "${SOURCE}/deploy/systemd/proxy.conf", dst: /etc/kvorum/proxy.conf, type: config|noreplace, file_info: { mode: 0640 } }
  - { dst: /etc/kvorum/sync, type: dir }
  - { dst: /etc/kvorum/register, type: dir }
  - { src: "${TREE}/share/doc/kvorum", dst: /usr/share/doc/kvorum, type: tree }
  - { src: "${TREE}/share/man/man1", dst: /usr/share/man/man1, type: tree }
  - { src: "${TREE}/share/bash-completion/completions", dst: /usr/share/bash-completion/completions, type: tree }
  - { src: "${TREE}/share/fish/vendor_completions.d", dst: /usr/share/fish/vendor_completions.d, type: tree }
  - { src: "${TREE}/share/zsh/site-functions", dst: /usr/share/zsh/vendor-completions, type: tree, packager: deb }
  - { src: "${TREE}/share/zsh/site-functions", dst: /usr/share/zsh/site-functions, type: tree, packager: rpm }

# Programs that need an etcd can use this one. The packages contain files of the same names.
overrides:
  deb:
    depends: [passwd]
    provides: [etcd-server, etcd-client]
    conflicts: [etcd-server, etcd-client]
    replaces: [etcd-server, etcd-client]
  rpm:
    depends: [shadow-utils]
    provides: [etcd]
    conflicts: [etcd]

rpm:
  buildhost: localhost
