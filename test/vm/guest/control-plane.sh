# Runs "kubeadm init" with the etcd image of the repository $1.
bash -eu /payload/node.sh --kubeconfig=/etc/kubernetes/kubelet.conf --config=/var/lib/kubelet/config.yaml

# Importing an image is slow under emulation, so the pods of Kubernetes itself mount their programs.
version=$(kubeadm version -o short)
ctr -n k8s.io images tag images.invalid/pause:1 images.invalid/kube-{apiserver,controller-manager,scheduler}:"$version"
programs='extraVolumes: [{name: programs, hostPath: /payload, mountPath: /usr/local/bin, readOnly: true},
    {name: loader, hostPath: /usr/lib/x86_64-linux-gnu, mountPath: /lib64, readOnly: true}]
  extraEnvs: [{name: GOMAXPROCS, value: "1"}, {name: GOGC, value: "400"}]'

# Their probes would take much of the emulated processors, and restart them when these are busy. etcd keeps its probes.
mkdir /root/patches
for name in kube-{apiserver,controller-manager,scheduler}; do
	echo "spec: {containers: [{name: $name, livenessProbe: null, readinessProbe: null, startupProbe: null}]}" >/root/patches/$name.yaml
done

cat >/root/kubeadm.yaml <<END
apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
nodeRegistration: {imagePullPolicy: Never, taints: []}
patches: {directory: /root/patches}
skipPhases: [addon]
timeouts: {controlPlaneComponentHealthCheck: 20m, kubeletHealthCheck: 10m, kubernetesAPICall: 10m}
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: $version
imageRepository: images.invalid
encryptionAlgorithm: ECDSA-P256
etcd:
  local: {imageRepository: $1, imageTag: 3.7.3}
apiServer:
  certSANs: [127.0.0.1]
  $programs
controllerManager:
  extraArgs: [{name: leader-elect, value: "false"}, {name: node-monitor-grace-period, value: 10m}]
  $programs
scheduler:
  extraArgs: [{name: leader-elect, value: "false"}]
  $programs
---
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
clusterDNS: [10.0.2.15]
END
kubeadm init --config /root/kubeadm.yaml
