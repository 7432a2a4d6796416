package health

import (
	"fmt"
	"slices"

	"github.com/dustin/go-humanize"
)

// A Risk is a mistake that has no effect yet, but will after a restart, on a new connection or under another leader.
type Risk struct {
	Kind   RiskKind `json:"kind"`
	Detail string   `json:"detail"`         // what is wrong, as a clause or an error
	Peer   uint64   `json:"peer,omitempty"` // the other member of a PeerHandshake
}

// RiskKind identifies the consequence of a Risk. Members exchange these values, so they never change.
type RiskKind string

// The kinds of risks.
const (
	CertificateFiles  RiskKind = "certificate-files"  // they cannot be loaded
	PeerCertificate   RiskKind = "peer-certificate"   // other members would reject it
	PeerHandshake     RiskKind = "peer-handshake"     // a new TLS connection to a connected member fails
	ClientCertificate RiskKind = "client-certificate" // clients would reject the certificate of the client port
	InvalidSettings   RiskKind = "invalid-settings"   // the next start fails
	HarmfulSettings   RiskKind = "harmful-settings"   // the next start succeeds, but not as the same working member
	MisspeltSetting   RiskKind = "misspelt-setting"   // it ignores a name that nearly matches a setting
	LostAddress       RiskKind = "lost-address"       // the next start cannot listen
	PublicAddress     RiskKind = "public-address"     // it has chosen a public address in a private cluster
	TemporaryAddress  RiskKind = "temporary-address"  // the cluster has recorded an address that is going to expire
	SmallQuota        RiskKind = "small-quota"        // its quota is lower than that of others, and almost used
	NoBackups         RiskKind = "no-backups"         // it lacks the backup settings of the others
	BackupsFail       RiskKind = "backups-fail"       // it cannot use its backup destination
)

const (
	noRestart     = "Do not restart it until this finding has ended. "
	reloadsFiles  = "Members reload the files without a restart."
	checkSettings = `"kvorum config check" with its configuration file, such as /etc/etcd/etcd.conf, tests a correction.`
)

// riskFindings has the finding of each kind. The title follows the member's name, and the text follows Risk.Detail.
var riskFindings = map[RiskKind]Todo{
	CertificateFiles: {
		ID: "certificate-unusable", Level: Warn, Title: "would not start, because it cannot load its certificate files",
		Text: "It still uses the previous certificates. " + noRestart + "Repair the files. " + reloadsFiles,
	},
	PeerCertificate: {
		ID: "certificate-rejected", Level: Warn, Title: "would be cut off after a restart, because members reject its certificate",
		Text: "Only the open connections still work. Do not restart any member until this finding has ended. Issue the " +
			"certificate again, with the extended key usages serverAuth and clientAuth and the hosts of its peer URLs. " + reloadsFiles,
	},
	PeerHandshake: {
		ID: "certificate-rejected", Level: Warn, Title: "cannot open new TLS connections to another member",
		Text: "Only the open connections still work. Do not restart any member until this finding has ended. On both " +
			"members, --peer-cert-file must contain the intermediate CAs, and --peer-trusted-ca-file the CA of the other " +
			"one. The log of the rejecting member has the reason. " + reloadsFiles,
	},
	ClientCertificate: {
		ID: "certificate-rejected", Level: Warn, Title: "has a certificate that clients reject when they reconnect",
		Text: "Replace it by one with the extended key usage serverAuth, the hosts of --advertise-client-urls and its " +
			"intermediate CAs. " + reloadsFiles,
	},
	InvalidSettings: {
		ID: "configuration-invalid", Level: Warn, Title: "would not start with its present configuration",
		Text: noRestart + checkSettings,
	},
	HarmfulSettings: {
		ID: "configuration-harmful", Level: Warn, Title: "would not work as before after a restart",
		Text: "Unless that is intended, undo the change of its configuration before it restarts.",
	},
	MisspeltSetting: {
		ID: "configuration-misspelt", Level: Warn, Title: "ignores a misspelt setting",
		Text: "Correct the name and restart the member, or remove the name. A member without data does not start with it.",
	},
	LostAddress: {
		ID: "address-lost", Level: Warn, Title: "could not listen at its address after a restart",
		Text: "Give the address back to the machine, or set a current one with --host or in the listen URLs.",
	},
	PublicAddress: {
		ID: "address-public", Level: Warn, Title: "listens on a public address",
		Text: "Its ports may be open to the internet, and stay there after a restart. Restart it with the address to use " +
			"as --host. The cluster records that address automatically.",
	},
	TemporaryAddress: {
		ID: "address-temporary", Level: Warn, Title: "will be cut off when its address expires",
		Text: "Restart it with a lasting address as --host. The cluster records that address automatically.",
	},
	SmallQuota: {
		ID: "member-quota-low", Level: Warn, Title: "has a lower quota than other members, and has almost used it",
		Text: "At its quota, one write that it receives stops the writes of all members. Restart it with the " +
			"--quota-backend-bytes of the others.",
	},
	NoBackups: {
		ID: "backups-at-risk", Level: Warn, Title: "does not make the cluster's backups when it leads",
		Text: "Restart it with the --backup-… settings of the others.",
	},
	BackupsFail: {
		ID: "backups-at-risk", Level: Warn, Title: "could not save backups if it led",
		Text: "Give it the same access to the destination of --backup-to as the leader.",
	},
}

// Finding returns the finding about the risk of a member. Its ID is empty if only a later version knows the kind.
func (r Risk) Finding(member string) Todo {
	t := riskFindings[r.Kind]
	t.Title, t.Text = member+" "+t.Title, "The cause: "+r.Detail+". "+t.Text
	return t
}

// RisksAmong returns the risks that show only in comparison with the other members with data. mayLead is false for a
// read replica.
func (f *Facts) RisksAmong(others []*Facts, mayLead bool) (all []Risk) {
	hasMore := func(o *Facts) bool { return o.Quota < 0 || o.Quota > f.Quota }
	if (Space{Used: f.Total, Quota: &f.Quota}).level() != Good && slices.ContainsFunc(others, hasMore) {
		all = append(all, Risk{Kind: SmallQuota, Detail: fmt.Sprintf("its quota is %s, and the data has %s",
			humanize.IBytes(uint64(f.Quota)), humanize.IBytes(uint64(f.Total)))})
	}
	encrypts := func(o *Facts) bool { return o.Backup != nil && len(o.Settings["backup-recipients"]) > len("[]") }
	switch {
	case !mayLead || f.Version == "":
	case f.Backup == nil && slices.ContainsFunc(others, func(o *Facts) bool { return o.Backup != nil }):
		all = append(all, Risk{Kind: NoBackups, Detail: "it has no --backup-to, so nothing is saved while it leads"})
	case f.Settings["backup-recipients"] == "[]" && slices.ContainsFunc(others, encrypts):
		all = append(all, Risk{Kind: NoBackups, Detail: "it has no --backup-recipients, so it cannot add to encrypted backups"})
	}
	return all
}

// aboutRisks returns what to do before the next restart or the next change of the leader.
func aboutRisks(c *Cluster) (all []Todo) {
	for i := range c.Members {
		m := &c.Members[i]
		if m.Rollouts > 0 {
			all = append(all, Todo{
				ID: "member-runs-rollout", Level: Hint, Title: m.label() + " " + RunsRollouts(m.Rollouts),
				Text: "No other member takes a rollout over. If this member stops, the candidate is withdrawn, so restart it only " +
					"after the rollout has ended.",
				Page: "releases", PageTitle: "Show the releases",
			})
		}
		handshakes := 0
		for _, r := range c.risksOf(m) {
			switch r.Kind {
			case PeerHandshake: // one finding for each member, unless another finding has the cause
				if m.hasRisk(PeerCertificate) || c.member(ID(r.Peer)).hasRisk(PeerCertificate) {
					continue
				}
				if handshakes++; handshakes > 1 {
					continue
				}
			case BackupsFail:
				if c.Backup != nil && c.Backup.Error != "" {
					continue // backup-failed: the destination fails for the leader too
				}
			}
			t := r.Finding(m.label())
			if r.Kind == NoBackups && m.ID == c.Leader {
				t.Text = "It leads now. " + t.Text
			}
			if t.ID != "" {
				all = append(all, t)
			}
		}
	}
	return all
}

// RunsRollouts returns what to say after the name of a member that runs some rollouts. Every user may read it, so it names no folder.
func RunsRollouts(n int) string {
	if n == 1 {
		return "runs a rollout for the console or the HTTP API"
	}
	return fmt.Sprintf("runs %d rollouts for the console or the HTTP API", n)
}

func (c *Cluster) risksOf(m *Member) []Risk {
	if m.facts == nil {
		return nil
	}
	if m.Witness {
		return m.facts.Risks
	}
	var others []*Facts
	for _, other := range c.Members {
		if other.ID != m.ID && other.facts != nil && !other.Witness {
			others = append(others, other.facts)
		}
	}
	return slices.Concat(m.facts.Risks, m.facts.RisksAmong(others, !m.Replica))
}

// hasRisk accepts a nil member.
func (m *Member) hasRisk(kind RiskKind) bool {
	return m != nil && m.facts != nil && slices.ContainsFunc(m.facts.Risks, func(r Risk) bool { return r.Kind == kind })
}
