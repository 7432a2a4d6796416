# Runs etcd as the static pod of member $1 of three, with kubeadm's certificates and manifest, but no control plane.
cat >/root/kubelet.yaml <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
address: 127.0.0.1
authentication: {webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
enableServer: false
cgroupDriver: systemd
staticPodPath: /etc/kubernetes/manifests
END
bash -eu /payload/node.sh --config=/root/kubelet.yaml

cat >/root/kubeadm.yaml <<END
apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
localAPIEndpoint: {advertiseAddress: 192.0.2.$1}
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: $(kubeadm version -o short)
imageRepository: images.invalid
encryptionAlgorithm: ECDSA-P256
etcd:
  local:
    imageTag: 3.7.3
    extraArgs:
      - {name: initial-cluster, value: "node1=https://192.0.2.1:2380,node2=https://192.0.2.2:2380,node3=https://192.0.2.3:2380"}
      - {name: listen-client-urls, value: "https://0.0.0.0:2379"}
END
mkdir -p /etc/kubernetes/pki
cp -r /payload/etcd /etc/kubernetes/pki
kubeadm init phase certs all --config /root/kubeadm.yaml
kubeadm init phase etcd local --config /root/kubeadm.yaml
