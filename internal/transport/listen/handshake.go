package listen

// handshakeError is the error of a TLS handshake, as Options.Rejected receives it.
type handshakeError struct {
	error
	serverName string
}

func (e handshakeError) Unwrap() error { return e.error }

// ServerName returns the name for which the client has requested a certificate, or "".
func (e handshakeError) ServerName() string { return e.serverName }
