package lineage

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"unicode"
)

func TestChoose(t *testing.T) {
	// R and S are restored from A, P is its promoted standby, X is unrelated, and Z is superseded by Y.
	// A discovered endpoint has a small letter, and a silent one a dash. A plus follows one that confirms a quorum.
	named := func(name rune) Lineage {
		switch name = unicode.ToUpper(name); name {
		case '-':
			return Lineage{}
		case 'P':
			return Lineage{ID: ID{'P'}}.PromotedFrom(ID{'A'})
		case 'Y':
			return Lineage{ID: ID{'Y'}}.PromotedFrom(ID{'Z'})
		case 'R', 'S':
			return Lineage{ID: ID{byte(name)}, Ancestors: []Ancestor{{ID: ID{'A'}}}}
		}
		return Lineage{ID: ID{byte(name)}}
	}
	for _, tt := range []struct {
		name      string
		own       rune
		endpoints string
		want      rune
	}{
		{"a new client follows the majority", '-', "XAA", 'A'},
		{"or the only lineage", '-', "-A-", 'A'},
		{"or the recovered one", '-', "AR-", 'R'},
		{"but does not guess", '-', "XA-", '-'},
		{"a retired member has started again", 'A', "XAA", 'A'},
		{"and the cluster is silent", 'A', "X--", 'A'},
		{"and it is one of two endpoints", 'A', "XA", 'A'},
		{"and it is the only configured endpoint", 'A', "Xaa", 'A'},
		{"most endpoints have a new cluster", 'A', "XX-", 'X'},
		{"a standby was promoted", 'Z', "Xzzz", 'X'},
		{"and the client lists both clusters", 'Z', "XZZZ", 'X'},
		{"or only the source", 'Z', "ZZZ", 'Z'},
		{"or also a retired member", 'Z', "XYZZ", 'Y'},
		{"a standby was promoted by force", 'A', "---P", 'P'},
		{"and the source returns", 'P', "A+AAP", 'P'},
		{"or has never failed", 'A', "A+--P", 'A'},
		{"one member was recovered", 'A', "RA-", 'R'},
		{"and the others return", 'R', "RAA", 'R'},
		{"and it is silent beside one of them", 'R', "-A-", 'R'},
		{"a restore is repeated", 'R', "S--", 'S'},
		{"a restore is undone", 'R', "AA-", 'A'},
		{"a backup is restored beside the cluster", 'A', "RAA", 'A'},
		{"and a member restarts", 'A', "RA+-", 'A'},
		{"and a new client does not guess", '-', "RA+-", '-'},
		{"and the copy has most endpoints", 'A', "RRA+", 'A'},
		{"two members were recovered separately", 'A', "RS-", 'A'},
	} {
		var votes []Vote
		configured := 0
		for i, name := range tt.endpoints {
			if name == '+' {
				continue
			}
			if !unicode.IsLower(name) {
				configured++
			}
			if name != '-' {
				votes = append(votes, Vote{named(name), unicode.IsLower(name), unicode.ToUpper(name) == 'Z', strings.HasPrefix(tt.endpoints[i+1:], "+")})
			}
		}
		if got := Choose(Choice{Lineage: named(tt.own)}, votes, configured); got.ID != named(tt.want).ID {
			t.Errorf("%s: chose %q, want %q", tt.name, got.ID[0], tt.want)
		}
	}
}

func TestChoose_LetsAMajorityCorrectOnlyAProvisionalChoice(t *testing.T) {
	retired, member := Vote{Lineage: Lineage{ID: ID{1}}, HasQuorum: true}, Vote{Lineage: Lineage{ID: ID{2}}, HasQuorum: true}
	own := Choose(Choice{}, []Vote{retired}, 3)
	for _, votes := range [][]Vote{{retired, member, member}, {retired, retired, member}} {
		if own = Choose(own, votes, 3); own.ID != member.ID {
			t.Errorf("chose %v among %v", own, votes)
		}
	}
}

func TestChoose_KeepsAProvisionalChoiceBesideItsRestoredCopy(t *testing.T) {
	member := Vote{Lineage: Lineage{ID: ID{1}}, HasQuorum: true}
	restored := Vote{Lineage: Lineage{ID: ID{2}, Ancestors: []Ancestor{{ID: member.ID}}}, HasQuorum: true}
	own := Choose(Choice{}, []Vote{member}, 3)
	for _, want := range []ID{member.ID, restored.ID} {
		if own = Choose(own, []Vote{member, restored, restored}, 3); own.ID != want {
			t.Errorf("chose %v beside %v", own, member)
		}
		member.HasQuorum = false
	}
}

// A site is the servers at the endpoints of one client, and the cluster that their operator means it to use.
type site struct {
	*rand.Rand
	endpoints []Vote // zero while a server is down
	intended  Lineage
	clusters  byte
}

func (s *site) newID() ID {
	s.clusters++
	return ID{s.clusters}
}

func (s *site) restored() Lineage {
	l := s.intended.Fork(1)
	l.ID = s.newID()
	return l
}

func (s *site) promoted() Lineage { return Lineage{ID: s.newID()}.PromotedFrom(s.intended.ID) }

// disturb changes one endpoint, unless that is the last one of the intended cluster.
func (s *site) disturb() {
	i := s.IntN(len(s.endpoints))
	if s.endpoints[i].ID == s.intended.ID && tally(s.endpoints).support(s.intended.ID) == 1 {
		return
	}
	neighbor := s.endpoints[s.IntN(len(s.endpoints))].Lineage
	l := []Lineage{{}, s.intended, neighbor, {ID: s.newID()}, s.restored(), s.promoted()}[s.IntN(6)]
	s.endpoints[i] = Vote{Lineage: l, HasQuorum: true}
}

// fail stops all servers but a minority, of which each has lost its quorum or belongs to an unrelated cluster.
func (s *site) fail() {
	clear(s.endpoints)
	survivors := []Vote{{}, {Lineage: s.intended}, {Lineage: Lineage{ID: s.newID()}, HasQuorum: true}}
	for i := range len(s.endpoints) / 2 {
		s.endpoints[i] = survivors[s.IntN(len(survivors))]
	}
}

// resume makes a cluster the intended one, and starts one of its members, which completes its quorum.
func (s *site) resume(l Lineage) {
	s.intended, s.endpoints[len(s.endpoints)-1] = l, Vote{Lineage: l}
	for i, v := range s.endpoints {
		s.endpoints[i].HasQuorum = v.HasQuorum || v.ID == l.ID
	}
}

// Choices that are each plausible can form a trap, since a client does not return to an ancestor.
func TestChoose_FollowsTheIntendedClusterThroughGeneratedHistories(t *testing.T) {
	for seed := range uint64(1000) {
		s := site{Rand: rand.New(rand.NewPCG(seed, 0))}
		s.intended.ID = s.newID()
		s.endpoints = slices.Repeat([]Vote{{Lineage: s.intended, HasQuorum: true}}, 2+s.IntN(6))
		var own Choice
		survey := func() {
			votes := slices.DeleteFunc(slices.Clone(s.endpoints), func(v Vote) bool { return v.ID.IsZero() })
			s.Shuffle(len(votes), func(i, j int) { votes[i], votes[j] = votes[j], votes[i] })
			if own = Choose(own, votes, len(s.endpoints)); own.ID != s.intended.ID {
				t.Fatalf("seed %d: chose %v instead of %v among %+v", seed, own.ID, s.intended.ID, s.endpoints)
			}
		}
		survey()
		for range 40 {
			switch s.IntN(8) {
			case 0: // an outage, which ends by itself, with a restore, or with a forced promotion
				s.fail()
				survey()
				s.resume([]Lineage{s.intended, s.restored(), s.promoted()}[s.IntN(3)])
			case 1: // an orderly cutover
				s.endpoints = slices.Repeat([]Vote{{Lineage: s.intended, HasQuorum: true, Superseded: true}}, len(s.endpoints))
				survey()
				s.resume(s.promoted())
			default:
				s.disturb()
			}
			survey()
		}
	}
}
