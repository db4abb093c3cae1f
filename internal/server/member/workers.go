package member

import (
	"runtime"
	"sync"
)

// workerLookups is the fewest lookups that repay the start of a goroutine and of its iterator.
const workerLookups = 24

// lookUpInParallel implements mvcc.Workers. It leaves a few lookups to the apply loop.
func lookUpInParallel(n int, job func(from, to int)) {
	if n < workerLookups {
		return
	}
	workers := min(n/workerLookups, runtime.GOMAXPROCS(0))
	var others sync.WaitGroup
	defer others.Wait()
	for i := 1; i < workers; i++ {
		others.Go(func() { job(i*n/workers, (i+1)*n/workers) })
	}
	job(0, n/workers)
}
