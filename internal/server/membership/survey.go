package membership

import "sync"

// Survey calls ask for all peers concurrently, and returns the responses and the errors by peer.
// The peers must be distinct.
func Survey[P comparable, R any](peers []P, ask func(P) (R, error)) (map[P]R, map[P]error) {
	responses, failures := map[P]R{}, map[P]error{}
	var mu sync.Mutex
	var asked sync.WaitGroup
	for _, p := range peers {
		asked.Go(func() {
			r, err := ask(p)
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				failures[p] = err
			} else {
				responses[p] = r
			}
		})
	}
	asked.Wait()
	return responses, failures
}
