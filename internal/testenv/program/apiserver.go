package program

import (
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/pem"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// APIServer returns the command for the kube-apiserver on the PATH. It listens at a loopback address with a certificate of its own
// making, and permits everything to a bearer token. The flags must name its store.
func APIServer(t testing.TB, address, token string, flags ...string) *exec.Cmd {
	t.Helper()
	dir := t.TempDir()
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		t.Fatal(err)
	}
	files := map[string][]byte{
		"key.pem":    pem.EncodeToMemory(&pem.Block{Type: "RSA PRIVATE KEY", Bytes: x509.MarshalPKCS1PrivateKey(key)}),
		"tokens.csv": []byte(token + ",admin,admin,system:masters\n"),
	}
	for name, data := range files {
		if err := os.WriteFile(filepath.Join(dir, name), data, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return exec.Command("kube-apiserver", append([]string{
		"--bind-address=127.0.0.1", "--secure-port=" + address[strings.LastIndexByte(address, ':')+1:],
		"--cert-dir=" + dir, "--token-auth-file=" + filepath.Join(dir, "tokens.csv"), "--authorization-mode=AlwaysAllow",
		"--service-account-issuer=https://localhost", "--service-account-key-file=" + filepath.Join(dir, "key.pem"),
		"--service-account-signing-key-file=" + filepath.Join(dir, "key.pem"),
		"--service-cluster-ip-range=10.96.0.0/16", "--endpoint-reconciler-type=none",
	}, flags...)...)
}
