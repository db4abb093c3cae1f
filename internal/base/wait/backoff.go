package wait

import "time"

// Backoff is an exponential back-off: a delay that starts at First and doubles up to Limit. It has
// no state and reads no clock. The caller counts the attempts and waits.
type Backoff struct {
	First, Limit time.Duration
}

// Delay returns the delay after n doublings, so Delay(0) is First. The result never exceeds Limit,
// however large n is. A negative n counts as 0.
func (b Backoff) Delay(n int) time.Duration {
	n = max(n, 0)
	if b.First > b.Limit>>n {
		return b.Limit
	}
	return b.First << n
}

// Jittered returns a random delay from the upper half of Delay(n), so that callers that failed
// together do not retry together. The function intn is called once and must behave like rand.IntN.
func (b Backoff) Jittered(n int, intn func(int) int) time.Duration {
	half := b.Delay(n) / 2
	return half + time.Duration(intn(int(half)))
}
