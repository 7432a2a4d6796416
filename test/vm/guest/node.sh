# Prepares a guest for a kubelet. The arguments are the kubelet's flags.
until systemctl is-active --quiet containerd; do sleep 1; done

echo br_netfilter >/etc/modules-load.d/pods.conf
echo net.ipv4.ip_forward=1 >/etc/sysctl.d/pods.conf
systemctl restart systemd-modules-load systemd-sysctl

mkdir -p /etc/cni/net.d
cat >/etc/cni/net.d/pods.conf <<END
{
  "cniVersion": "0.4.0", "name": "pods", "type": "ptp",
  "ipam": {"type": "host-local", "subnet": "10.244.0.0/24", "routes": [{"dst": "0.0.0.0/0"}]}
}
END
cat >/etc/containerd/config.toml <<END
version = 2
[plugins."io.containerd.grpc.v1.cri"]
  sandbox_image = "images.invalid/pause:1"
[plugins."io.containerd.grpc.v1.cri".cni]
  bin_dir = "/usr/lib/cni"
[plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc]
  runtime_type = "io.containerd.runc.v2"
  options = {SystemdCgroup = true}
END
systemctl restart containerd
for image in /payload/*.tar; do
	ctr -n k8s.io images import "$image"
done
shipped=$(ctr -n k8s.io images list -q | grep -e '-kubeadm$')
ctr -n k8s.io images tag "$shipped" images.invalid/kvorum/etcd:3.7.3
ctr -n k8s.io images tag "${shipped%-kubeadm}" images.invalid/kvorum:1 images.invalid/kvorum:2

cat >/etc/systemd/system/kubelet.service <<END
[Unit]
After=containerd.service
[Service]
Environment=GOMAXPROCS=1 GOGC=400
ExecStart=/payload/kubelet --housekeeping-interval=1m $*
Restart=always
RestartSec=5
[Install]
WantedBy=multi-user.target
END
systemctl enable kubelet
