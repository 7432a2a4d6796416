// Package pemfile reads certificates, keys and revocation lists as people save them: with the line ends and encodings
// of any system, indented as in a YAML file, or in the binary form that Windows exports.
//
// encoding/pem skips what it cannot decode. Here, no block is left out without a reason.
package pemfile

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"strings"

	"github.com/kvorum/kvorum/internal/system/textfile"
)

// Clean returns the contents of a file as encoding/pem reads them. The error is about the blocks that are damaged, or
// says why there are none; the others are valid.
func Clean(data []byte) ([]byte, error) {
	if block := fromDER(data); block != nil {
		return pem.EncodeToMemory(block), nil
	}
	lines := bytes.Split(unifyLines(textfile.Decode(data)), []byte("\n"))
	var text []byte
	var damaged error
	blocks := 0
	for first := 0; first < len(lines); {
		end := first + 1
		for end < len(lines) && !bytes.HasPrefix(lines[end], begin) {
			end++
		}
		part := append(bytes.Join(lines[first:end], []byte("\n")), '\n')
		text = append(text, part...)
		if bytes.HasPrefix(part, begin) {
			blocks++
			if block, _ := pem.Decode(part); block == nil && damaged == nil {
				damaged = fmt.Errorf("line %d: this block is incomplete or damaged: copy the whole file again", first+1)
			}
		}
		first = end
	}
	if blocks == 0 {
		return text, missing(data)
	}
	return text, damaged
}

var begin = []byte("-----BEGIN ")

// fromDER returns the block for binary data, or nil.
func fromDER(data []byte) *pem.Block {
	if len(data) == 0 || data[0] != 0x30 {
		return nil
	}
	for _, kind := range []struct {
		name  string
		parse func([]byte) error
	}{
		{"CERTIFICATE", func(b []byte) error { _, err := x509.ParseCertificate(b); return err }},
		{"X509 CRL", func(b []byte) error { _, err := x509.ParseRevocationList(b); return err }},
		{"PRIVATE KEY", func(b []byte) error { _, err := x509.ParsePKCS8PrivateKey(b); return err }},
		{"EC PRIVATE KEY", func(b []byte) error { _, err := x509.ParseECPrivateKey(b); return err }},
		{"RSA PRIVATE KEY", func(b []byte) error { _, err := x509.ParsePKCS1PrivateKey(b); return err }},
		{"PUBLIC KEY", func(b []byte) error { _, err := x509.ParsePKIXPublicKey(b); return err }},
	} {
		if kind.parse(data) == nil {
			return &pem.Block{Type: kind.name, Bytes: data}
		}
	}
	return nil
}

// unifyLines ends all lines with "\n", and removes the white space around them.
func unifyLines(text []byte) []byte {
	text = bytes.ReplaceAll(text, []byte("\r\n"), []byte("\n"))
	text = bytes.ReplaceAll(text, []byte("\r"), []byte("\n"))
	var all []byte
	for line := range bytes.Lines(text) {
		all = append(append(all, bytes.TrimSpace(line)...), '\n')
	}
	return all
}

// missing returns why data contain no block.
func missing(data []byte) error {
	switch {
	case len(bytes.TrimSpace(data)) == 0:
		return errors.New("the file is empty")
	case data[0] == 0x30:
		return errors.New(`expected PEM text: convert a PKCS #12 file (.p12, .pfx) with "openssl pkcs12 -in FILE -nodes -out NEW"`)
	}
	return errors.New(`expected PEM text, with a line such as "-----BEGIN CERTIFICATE-----"`)
}

// KeyPair is like tls.X509KeyPair for cleaned contents. Its errors say what to do.
func KeyPair(certs, key []byte) (tls.Certificate, error) {
	pair, err := tls.X509KeyPair(certs, key)
	if err == nil {
		return pair, nil
	}
	if block, _ := pem.Decode(key); block != nil && (block.Type == "ENCRYPTED PRIVATE KEY" || strings.Contains(block.Headers["Proc-Type"], "ENCRYPTED")) {
		return pair, errors.New("the key is encrypted with a password: write it without one (openssl pkey -in KEY -out NEW)")
	}
	_, rest := pem.Decode(certs) // the first certificate was tried
	for block, rest := pem.Decode(rest); block != nil; block, rest = pem.Decode(rest) {
		if _, failed := tls.X509KeyPair(pem.EncodeToMemory(block), key); failed == nil {
			return pair, errors.New("the certificate of this key is not the first in its file: put it before those of its CAs")
		}
	}
	return pair, err
}

// Certificates returns the certificates in cleaned contents, at least one.
func Certificates(text []byte) (all []*x509.Certificate, err error) {
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if block.Type != "CERTIFICATE" {
			continue
		}
		cert, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, err
		}
		all = append(all, cert)
	}
	if len(all) == 0 {
		return nil, errors.New("the file contains no certificate")
	}
	return all, nil
}
