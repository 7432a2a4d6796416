package machines

// An Outcome is what a change has done to a machine.
type Outcome string

// The outcomes of a change.
const (
	Applied  Outcome = "applied"
	Rejected Outcome = "rejected" // the machine has kept its files
	Broken   Outcome = "broken"   // it has failed after it replaced files
	Pending  Outcome = "pending"
)

func outcomeOf(failure string, broken bool) Outcome {
	switch {
	case failure == "":
		return Applied
	case broken:
		return Broken
	}
	return Rejected
}

// Outcome returns what the latest change of its keys has done to a machine.
func (m Machine) Outcome() Outcome {
	if !m.caughtUp {
		return Pending
	}
	return outcomeOf(m.Error, m.Broken)
}

// Outcome returns what a candidate has done to a machine that has tried it.
func (t Trial) Outcome() Outcome { return outcomeOf(t.Error, t.Broken) }

// Explain returns the failure of a report as apply, machines, doctor and the console show it, or "". The error alone
// does not tell a machine that has refused a bad change from one that runs it.
func (r Report) Explain() string {
	if outcomeOf(r.Error, r.Broken) == Broken {
		return "installed, but broken: " + r.Error
	}
	return r.Error
}
