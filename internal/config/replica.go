package config

import "errors"

// checkReplica rejects settings that would give a read replica a vote.
func (s *Server) checkReplica() error {
	reject := func(reason string) error { return errors.New("config: --replica cannot be combined with " + reason) }
	switch {
	case !s.Replica:
		return nil
	case s.Witness:
		return errors.New("config: --replica: a witness has no data, so it cannot be a read replica")
	case s.Spare > 0:
		return reject("--spare: a read replica never becomes a voter")
	case s.ForceNewCluster:
		return reject("--force-new-cluster: to continue with the data of a read replica, use 'kvorum recover'")
	}
	return nil
}
