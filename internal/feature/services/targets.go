package services

import (
	"math"
	"net/netip"
	"slices"
	"strings"
	"sync"
)

// Targets are the routed instances behind one DNS name. They are computed once for each revision of a service, so
// the cost of a query does not depend on the size of the service.
type Targets struct {
	Instances []*Instance  // the routed instances that have an address
	V4, V6    []netip.Addr // IP addresses of Instances, without duplicates

	// WeightFactor converts the weight of an instance to that of its SRV record. HAProxy divides SRV weights by 256,
	// so unequal weights are multiplied by up to that much. Their ratios, which other clients use, stay exact.
	WeightFactor int

	once sync.Once // sets the fields other than Instances
}

// nameBytesMax is the length of the longest DNS name.
const nameBytesMax = 253

// Targets returns the targets that have a tag, which must be in lower case, or all targets if tag is empty. It returns
// nil if the DNS name does not exist, that is, if no instance of any status has the tag. An instance tagged "a.b" also
// makes "b" exist, without targets.
func (s *Service) Targets(tag string) *Targets {
	s.targets.Do(s.indexTargets)
	t := s.targets.byTag[tag]
	if t != nil {
		t.once.Do(t.complete)
	}
	return t
}

func (s *Service) indexTargets() {
	byTag := map[string]*Targets{"": {}}
	for i := range s.Instances {
		for _, tag := range s.Instances[i].Tags {
			if len(tag) > nameBytesMax {
				continue
			}
			for name := strings.ToLower(tag); byTag[name] == nil; _, name, _ = strings.Cut(name, ".") {
				byTag[name] = new(Targets)
			}
		}
	}
	for i := range s.Routed {
		if in := &s.Routed[i]; in.Addr != "" {
			byTag[""].add(in)
			for _, tag := range in.Tags {
				byTag[strings.ToLower(tag)].add(in)
			}
		}
	}
	s.targets.byTag = byTag
}

// add appends an instance, unless t is nil or the instance was just added, as happens if it has the same tag twice.
func (t *Targets) add(in *Instance) {
	if t != nil && (len(t.Instances) == 0 || t.Instances[len(t.Instances)-1] != in) {
		t.Instances = append(t.Instances, in)
	}
}

func (t *Targets) complete() {
	lightest, heaviest := math.MaxInt, 1
	for _, in := range t.Instances {
		lightest, heaviest = min(lightest, in.Weight), max(heaviest, in.Weight)
	}
	t.WeightFactor = 1
	if lightest < heaviest {
		t.WeightFactor = max(1, min(256, math.MaxUint16/heaviest))
	}
	t.V4, t.V6 = AddressesOf(t.Instances...)
}

// AddressesOf returns the distinct IP addresses of instances.
func AddressesOf(instances ...*Instance) (v4, v6 []netip.Addr) {
	for _, in := range instances {
		if ip := in.IP(); ip.Is4() {
			v4 = append(v4, ip)
		} else if ip.Is6() {
			v6 = append(v6, ip)
		}
	}
	slices.SortFunc(v4, netip.Addr.Compare)
	slices.SortFunc(v6, netip.Addr.Compare)
	return slices.Compact(v4), slices.Compact(v6)
}
