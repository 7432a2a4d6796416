package pemfile

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/binary"
	"encoding/pem"
	"fmt"
	"math/big"
	"strings"
	"testing"
	"time"
	"unicode/utf16"
)

// certificate returns the PEM texts of a certificate and its key.
func certificate(t *testing.T) (cert, key string) {
	t.Helper()
	private, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{SerialNumber: big.NewInt(1), NotAfter: time.Now().Add(time.Hour)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, private.Public(), private)
	if err != nil {
		t.Fatal(err)
	}
	secret, err := x509.MarshalPKCS8PrivateKey(private)
	if err != nil {
		t.Fatal(err)
	}
	return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})), string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: secret}))
}

// forms are what editors and other systems make of a text.
var forms = map[string]func(string) string{
	"as it is":          func(s string) string { return s },
	"text before it":    func(s string) string { return "Bag Attributes\n    localKeyID: 01\n" + s },
	"Windows":           func(s string) string { return strings.ReplaceAll(s, "\n", "\r\n") },
	"old Mac":           func(s string) string { return strings.ReplaceAll(s, "\n", "\r") },
	"no last line end":  func(s string) string { return strings.TrimSpace(s) },
	"indented":          func(s string) string { return "    " + strings.ReplaceAll(s, "\n", "\n    ") },
	"spaces after it":   func(s string) string { return strings.ReplaceAll(s, "\n", " \n") },
	"byte order mark":   func(s string) string { return "\ufeff" + s },
	"UTF-16":            func(s string) string { return utf16Text(binary.LittleEndian, s) },
	"UTF-16 big endian": func(s string) string { return utf16Text(binary.BigEndian, s) },
	"binary": func(s string) string {
		block, _ := pem.Decode([]byte(s))
		return string(block.Bytes)
	},
}

func utf16Text(order binary.ByteOrder, s string) string {
	var b bytes.Buffer
	for _, unit := range utf16.Encode([]rune("\ufeff" + s)) {
		binary.Write(&b, order, unit)
	}
	return b.String()
}

func TestClean_AcceptsWhatPeopleSave(t *testing.T) {
	cert, key := certificate(t)
	for name, form := range forms {
		certText, certErr := Clean([]byte(form(cert)))
		keyText, keyErr := Clean([]byte(form(key)))
		if _, err := KeyPair(certText, keyText); err != nil || certErr != nil || keyErr != nil {
			t.Errorf("%s: %v, %v, %v", name, err, certErr, keyErr)
		}
	}
}

func TestClean_NamesWhatIsDamaged(t *testing.T) {
	cert, _ := certificate(t)
	other, _ := certificate(t)
	for _, c := range []struct {
		name, text, want string
		valid            int
	}{
		{"the last block is cut", cert + other[:100], fmt.Sprintf("line %d: this block is incomplete", 1+strings.Count(cert, "\n")), 1},
		{"the first block is cut", cert[:100] + "\n" + other, "line 1: this block is incomplete", 1},
		{"one line", strings.ReplaceAll(cert, "\n", " "), "line 1: this block is incomplete", 0},
		{"nothing", " \n", "empty", 0},
		{"another file", "name: m1\n", "expected PEM text, with a line", 0},
		{"another binary file", "0\x82\x01\x00\x02\x01\x03", "PKCS #12", 0},
	} {
		text, err := Clean([]byte(c.text))
		all, _ := Certificates(text)
		if err == nil || !strings.Contains(err.Error(), c.want) || len(all) != c.valid {
			t.Errorf("%s: %d certificates, %v", c.name, len(all), err)
		}
	}
}
