package cluster

// A Proxy is a server without data, in front of the initial members.
type Proxy struct {
	Server

	namespace string
}

// StartProxy starts a proxy, and waits until it listens. The namespace may be empty. Flags require processes.
func (c *Cluster) StartProxy(namespace string, flags ...string) *Proxy {
	c.t.Helper()
	p := &Proxy{Server: c.newServer("proxy", c.backend.place()), namespace: namespace}
	p.Flags = append(p.Flags, flags...)
	p.runsLastRelease = c.Options.LastReleaseClients
	p.launch = func() run { return c.backend.launchProxy(p) }
	if c.CA != nil {
		p.issueCertificate()
	}
	p.Start()
	return p
}
