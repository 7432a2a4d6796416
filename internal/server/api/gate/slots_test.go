package gate

import "testing"

type slotRequest struct {
	granted <-chan struct{}
	leave   func()
}

func joinSlots(s *AdmissionSlots, c *Client, n int) []slotRequest {
	requests := make([]slotRequest, n)
	for i := range requests {
		requests[i].granted, requests[i].leave = s.Join(c)
	}
	return requests
}

func countGranted(requests []slotRequest) (n int) {
	for _, request := range requests {
		select {
		case <-request.granted:
			n++
		default:
		}
	}
	return n
}

func TestAdmissionSlots_ServeClientsInRotation(t *testing.T) {
	var s AdmissionSlots
	large, small := joinSlots(&s, new(Client), 5000), joinSlots(&s, new(Client), 3)
	if a, b := countGranted(large), countGranted(small); a != admissionSlotsMax || b != 0 {
		t.Fatalf("%d and %d requests have a slot", a, b)
	}
	for _, request := range large[:6] {
		request.leave()
	}
	if a, b := countGranted(large[6:]), countGranted(small); a != admissionSlotsMax-3 || b != 3 {
		t.Errorf("after six have left, %d and %d requests have a slot", a, b)
	}
}

func TestAdmissionSlots_ForgetRequestsThatStopWaiting(t *testing.T) {
	var s AdmissionSlots
	granted, waiting := joinSlots(&s, new(Client), admissionSlotsMax), joinSlots(&s, new(Client), 5)
	for _, request := range append(waiting, granted...) {
		request.leave()
	}
	if countGranted(waiting) > 0 || s.taken != 0 || len(s.queues)+len(s.rotation) > 0 {
		t.Errorf("%d slots and %d queues remain", s.taken, len(s.queues))
	}
}
