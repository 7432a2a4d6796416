package gate

import "testing"

type testTurn struct {
	seated <-chan struct{}
	leave  func()
}

func joinSeats(s *Seats, c *Client, n int) []testTurn {
	turns := make([]testTurn, n)
	for i := range turns {
		turns[i].seated, turns[i].leave = s.Join(c)
	}
	return turns
}

func countSeated(turns []testTurn) (n int) {
	for _, turn := range turns {
		select {
		case <-turn.seated:
			n++
		default:
		}
	}
	return n
}

func TestSeats_ServeClientsInRotation(t *testing.T) {
	var s Seats
	large, small := joinSeats(&s, new(Client), 5000), joinSeats(&s, new(Client), 3)
	if a, b := countSeated(large), countSeated(small); a != seatsMax || b != 0 {
		t.Fatalf("%d and %d turns are seated", a, b)
	}
	for _, turn := range large[:6] {
		turn.leave()
	}
	if a, b := countSeated(large[6:]), countSeated(small); a != seatsMax-3 || b != 3 {
		t.Errorf("after six have left, %d and %d turns are seated", a, b)
	}
}

func TestSeats_ForgetTurnsThatStopWaiting(t *testing.T) {
	var s Seats
	seated, waiting := joinSeats(&s, new(Client), seatsMax), joinSeats(&s, new(Client), 5)
	for _, turn := range append(waiting, seated...) {
		turn.leave()
	}
	if countSeated(waiting) > 0 || s.taken != 0 || len(s.queues)+len(s.rotation) > 0 {
		t.Errorf("%d seats and %d queues remain", s.taken, len(s.queues))
	}
}
