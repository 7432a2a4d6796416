package login

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/rsa"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/golang-jwt/jwt/v5"

	"github.com/kvorum/kvorum/internal/system/configerr"
	"github.com/kvorum/kvorum/internal/system/pemfile"
	"github.com/kvorum/kvorum/internal/system/readonce"
)

// JWTOptions of NewJWT. Method and one of the files have no default.
type JWTOptions struct {
	Method         string // RS256, ES384, PS512, EdDSA, HS256 ...
	PublicKeyFile  string // PEM of a certificate, or of one or more keys; default: derived from the private key
	PrivateKeyFile string // PEM, or the secret itself for HS*; default: tokens are only read
	TTL            time.Duration
}

// JWT are tokens in the format of RFC 7519, with the claims username and revision.
type JWT struct {
	method jwt.SigningMethod
	sign   any                   // nil if tokens are only read
	verify []jwt.VerificationKey // several while the key is rotated
	ttl    time.Duration

	// Tokens that were verified, since that takes far longer than a get.
	verified sync.Map // text → verified
	count    atomic.Int64
}

type verified struct {
	claims Claims
	until  time.Time // expiry time; zero if the token never expires
}

// verifiedMax bounds the memory for verified tokens.
const verifiedMax = 10_000

// Errors of NewJWT and Issue. Operators and clients know these texts from etcd.
var (
	errOptions    = errors.New("auth: invalid auth options")
	errMissingKey = errors.New("auth: missing key data")
	errMismatch   = errors.New("auth: public and private keys don't match")
	errMethod     = errors.New("auth: invalid auth signature method")
	ErrVerifyOnly = errors.New("auth: token signing attempted with verify-only key")
)

// NewJWT reads the keys.
func NewJWT(o JWTOptions) (*JWT, error) {
	t := &JWT{method: jwt.GetSigningMethod(o.Method), ttl: o.TTL}
	if t.method == nil || o.Method == "none" {
		return nil, configerr.Anywhere(fmt.Errorf("%w: %q", errMethod, o.Method))
	}
	private, err := readKey(o.PrivateKeyFile)
	if err != nil {
		return nil, err
	}
	public, err := readKey(o.PublicKeyFile)
	if err != nil {
		return nil, err
	}
	if strings.HasPrefix(o.Method, "HS") {
		if len(public) > 0 {
			return nil, configerr.Anywhere(fmt.Errorf("%w: %s has no public key", errOptions, o.Method))
		}
		if len(private) == 0 {
			return nil, errMissingKey
		}
		t.sign, t.verify = private, []jwt.VerificationKey{private}
		return t, nil
	}

	if len(private) > 0 {
		key, err := parsePrivate(private)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", o.PrivateKeyFile, err)
		}
		t.sign, t.verify = key, []jwt.VerificationKey{key.Public()}
	}
	if len(public) > 0 {
		keys, err := parsePublic(public)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", o.PublicKeyFile, err)
		}
		if t.sign != nil && !slices.ContainsFunc(keys, t.verifiesOwn) {
			return nil, errMismatch
		}
		t.verify = keys
	}
	if t.verify == nil {
		return nil, errMissingKey
	}
	if !slices.ContainsFunc(t.verify, t.suits) {
		return nil, fmt.Errorf("%w: %s does not work with a key of this kind", errOptions, o.Method)
	}
	return t, nil
}

// verifiesOwn reports whether a public key belongs to the key that signs.
func (t *JWT) verifiesOwn(key jwt.VerificationKey) bool {
	return t.sign.(crypto.Signer).Public().(interface{ Equal(crypto.PublicKey) bool }).Equal(key)
}

func readKey(name string) ([]byte, error) {
	if name == "" {
		return nil, nil
	}
	b, err := readonce.File(name)
	if err == nil && len(b) == 0 {
		err = fmt.Errorf("%s: %w", name, errMissingKey)
	}
	return b, err
}

func parsePrivate(text []byte) (crypto.Signer, error) {
	text, damaged := pemfile.Clean(text)
	block, _ := pem.Decode(text)
	if block == nil {
		return nil, damaged
	}
	var key any
	var err error
	switch block.Type {
	case "RSA PRIVATE KEY":
		key, err = x509.ParsePKCS1PrivateKey(block.Bytes)
	case "EC PRIVATE KEY":
		key, err = x509.ParseECPrivateKey(block.Bytes)
	default:
		key, err = x509.ParsePKCS8PrivateKey(block.Bytes)
	}
	if err != nil {
		return nil, err
	}
	signer, ok := key.(crypto.Signer)
	if !ok {
		return nil, errors.New("the key cannot sign: use an RSA, ECDSA or Ed25519 key")
	}
	return signer, nil
}

// parsePublic returns the key of the first block, and those of all further public keys. Further certificates are
// ignored: they are the chain of the first, and a CA must not be able to sign tokens.
func parsePublic(text []byte) (keys []jwt.VerificationKey, err error) {
	text, damaged := pemfile.Clean(text)
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if len(keys) > 0 && !strings.HasSuffix(block.Type, "PUBLIC KEY") {
			continue
		}
		key, err := parsePublicBlock(block)
		if err != nil {
			return nil, err
		}
		keys = append(keys, key)
	}
	if len(keys) == 0 {
		return nil, damaged
	}
	return keys, nil
}

func parsePublicBlock(block *pem.Block) (any, error) {
	switch block.Type {
	case "CERTIFICATE":
		certificate, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, err
		}
		return certificate.PublicKey, nil
	case "RSA PUBLIC KEY":
		return x509.ParsePKCS1PublicKey(block.Bytes)
	}
	return x509.ParsePKIXPublicKey(block.Bytes)
}

// suits reports whether a key is of the kind that the method needs.
func (t *JWT) suits(public jwt.VerificationKey) bool {
	switch method := t.method.(type) {
	case *jwt.SigningMethodRSA, *jwt.SigningMethodRSAPSS:
		_, ok := public.(*rsa.PublicKey)
		return ok
	case *jwt.SigningMethodECDSA:
		key, ok := public.(*ecdsa.PublicKey)
		return ok && key.Curve.Params().BitSize == method.CurveBits
	case *jwt.SigningMethodEd25519:
		_, ok := public.(ed25519.PublicKey)
		return ok
	}
	return false
}

// Issue returns a token for a user that has logged in, or ErrVerifyOnly.
func (t *JWT) Issue(c Claims, now time.Time) (string, error) {
	if t.sign == nil {
		return "", ErrVerifyOnly
	}
	return jwt.NewWithClaims(t.method, jwt.MapClaims{
		"username": c.User, "revision": c.Revision, "exp": now.Add(t.ttl).Unix(),
	}).SignedString(t.sign)
}

// Read returns the claims of a token, or ErrInvalid.
func (t *JWT) Read(text string, now time.Time) (Claims, error) {
	if known, ok := t.verified.Load(text); ok {
		if v := known.(verified); v.until.IsZero() || now.Before(v.until) {
			return v.claims, nil
		}
	}
	v, err := t.check(text, now)
	if err != nil {
		return Claims{}, err
	}
	if t.count.Add(1) > verifiedMax {
		t.verified.Clear()
		t.count.Store(1)
	}
	t.verified.Store(text, v)
	return v.claims, nil
}

func (t *JWT) check(text string, now time.Time) (v verified, err error) {
	parser := jwt.NewParser(
		jwt.WithValidMethods([]string{t.method.Alg()}),
		jwt.WithTimeFunc(func() time.Time { return now }),
	)
	claims := jwt.MapClaims{}
	keys := func(*jwt.Token) (any, error) { return jwt.VerificationKeySet{Keys: t.verify}, nil }
	if _, err := parser.ParseWithClaims(text, claims, keys); err != nil {
		return v, ErrInvalidToken
	}
	user, isText := claims["username"].(string)
	revision, isNumber := claims["revision"].(float64)
	if !isText || !isNumber || revision < 0 {
		return v, ErrInvalidToken
	}
	v.claims = Claims{User: user, Revision: uint64(revision)}
	if end, err := claims.GetExpirationTime(); err == nil && end != nil {
		v.until = end.Time
	}
	return v, nil
}
