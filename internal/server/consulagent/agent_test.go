package consulagent_test

import (
	"testing"

	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// testAgent adds the requests of this package's tests to an agent.
type testAgent struct{ *inprocess.Member }
