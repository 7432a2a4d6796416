package services

import (
	"iter"
	"maps"
	"slices"
	"strings"
)

// The states of a check.
const (
	consulPassing  = "passing"
	consulCritical = "critical"
)

// consulNode is the host of an instance.
type consulNode struct {
	Address, Datacenter, ID, Node string
}

func (f consulFilter) node(host string) consulNode {
	return consulNode{Address: host, Datacenter: f.datacenter, ID: host, Node: host}
}

type consulWeights struct{ Passing, Warning int }

// consulCheck is the one check of an instance, which passes if the instance should get traffic.
type consulCheck struct {
	Node, CheckID, Name, Status, Output, ServiceID, ServiceName string

	ServiceTags []string
}

// instances yields the selected instances that have an address, with their checks. Consul ignores the case of tags.
func (f consulFilter) instances(all []*Service) iter.Seq2[*Instance, consulCheck] {
	return func(yield func(*Instance, consulCheck) bool) {
		for _, s := range all {
			for i := range s.Instances {
				in := &s.Instances[i]
				lacks := func(tag string) bool {
					return !slices.ContainsFunc(in.Tags, func(t string) bool { return strings.EqualFold(t, tag) })
				}
				if in.Addr == "" || slices.ContainsFunc(f.tags, lacks) {
					continue
				}
				check := consulCheckOf(s, in)
				if (f.state == "" || f.state == check.Status) && !yield(in, check) {
					return
				}
			}
		}
	}
}

func consulCheckOf(s *Service, in *Instance) consulCheck {
	id := s.Name + "-" + in.ID // unique in a datacenter, as clients expect
	c := consulCheck{
		Node: in.Host, CheckID: "service:" + id, Name: "kvorum", Status: consulCritical, Output: in.Reason,
		ServiceID: id, ServiceName: s.Name, ServiceTags: in.Tags,
	}
	if s.routes(in.ID) {
		c.Status = consulPassing
	}
	return c
}

func consulNodes(all []*Service, f consulFilter) any {
	hosts := map[string]bool{}
	for in := range f.instances(all) {
		hosts[in.Host] = true
	}
	nodes := []consulNode{}
	for _, host := range slices.Sorted(maps.Keys(hosts)) {
		nodes = append(nodes, f.node(host))
	}
	return nodes
}

func consulServices(all []*Service, _ consulFilter) any {
	tagsByName := map[string][]string{}
	for _, s := range all {
		tags := []string{}
		for _, in := range s.Instances {
			tags = append(tags, in.Tags...)
		}
		slices.Sort(tags)
		tagsByName[s.Name] = slices.Compact(tags)
	}
	return tagsByName
}

func consulCatalog(all []*Service, f consulFilter) any {
	type entry struct {
		consulNode
		ServiceID, ServiceName, ServiceAddress string

		ServicePort    uint16
		ServiceTags    []string
		ServiceMeta    map[string]string
		ServiceWeights consulWeights
	}
	entries := []entry{}
	for in, check := range f.instances(all) {
		entries = append(entries, entry{
			consulNode: f.node(in.Host), ServiceID: check.ServiceID, ServiceName: check.ServiceName,
			ServiceAddress: in.Host, ServicePort: in.Port, ServiceTags: in.Tags, ServiceMeta: in.Meta,
			ServiceWeights: consulWeights{Passing: in.Weight, Warning: 1},
		})
	}
	return entries
}

func consulHealth(all []*Service, f consulFilter) any {
	type service struct {
		Address, ID string
		Meta        map[string]string
		Port        uint16
		Service     string
		Tags        []string
		Weights     consulWeights
	}
	type entry struct {
		Checks  [1]consulCheck
		Node    consulNode
		Service service
	}
	entries := []entry{}
	for in, check := range f.instances(all) {
		entries = append(entries, entry{
			Checks: [1]consulCheck{check}, Node: f.node(in.Host),
			Service: service{
				Address: in.Host, ID: check.ServiceID, Meta: in.Meta, Port: in.Port, Service: check.ServiceName,
				Tags: in.Tags, Weights: consulWeights{Passing: in.Weight, Warning: 1},
			},
		})
	}
	return entries
}

func consulChecks(all []*Service, f consulFilter) any {
	checks := []consulCheck{}
	for _, check := range f.instances(all) {
		checks = append(checks, check)
	}
	return checks
}
