package consulagent

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"time"
)

// discoverTimeout limits one run of go-discover's program.
const discoverTimeout = time.Minute

var addressPattern = regexp.MustCompile(`^[\w.:%\[\]-]{1,260}$`)

// autoJoin resolves the cloud auto-join entries of retry_join. If an entry fails, it returns the
// addresses of the other entries together with an error.
func (a *Agent) autoJoin(ctx context.Context) (addresses []string, err error) {
	c := a.config.Consul
	for i, entry := range c.AutoJoin {
		found, failure := runDiscover(ctx, c.Discover, entry)
		if failure != nil {
			err = errors.Join(err, fmt.Errorf("auto-join entry %d of retry_join: %w", i+1, failure))
		}
		addresses = append(addresses, found...)
	}
	return a.others(addresses), err
}

// runDiscover returns the addresses for one entry. Errors contain neither the entry nor the
// program's output, because providers quote credentials there, in various encodings.
func runDiscover(ctx context.Context, program, entry string) ([]string, error) {
	ctx, cancel := context.WithTimeout(ctx, discoverTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, program, "addrs", entry)
	cmd.WaitDelay = time.Second
	out, err := cmd.Output()
	exit, _ := errors.AsType[*exec.ExitError](err)
	addresses := strings.Fields(string(out))
	switch {
	case ctx.Err() != nil:
		return nil, fmt.Errorf("%s did not finish: %w", program, ctx.Err())
	case exit != nil && bytes.Contains(exit.Stderr, []byte("unknown provider")):
		return nil, fmt.Errorf("%s was built without this provider; in place of provider=k8s, list the name of a headless Service", program)
	case err != nil:
		return nil, fmt.Errorf("%s failed (%w); its output may contain credentials, so run `discover addrs ENTRY` to see the reason", program, err)
	case slices.ContainsFunc(addresses, func(s string) bool { return !addressPattern.MatchString(s) }):
		return nil, fmt.Errorf("%s did not print a list of addresses; check that it is go-discover's program", program)
	}
	return addresses, nil
}
