# Starts kube-proxy and CoreDNS, which caches addresses for as long as kubeadm's does.
cat >/root/Corefile <<END
. {
  kubernetes cluster.local in-addr.arpa {
    kubeconfig /etc/kubernetes/admin.conf kubernetes-admin@kubernetes
    ttl 30
  }
  cache 30
}
END
systemd-run --unit coredns /payload/coredns -conf /root/Corefile
systemd-run --unit kube-proxy /payload/kube-proxy --kubeconfig=/etc/kubernetes/admin.conf
