package consulrun

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"time"

	"holdfast.dev/holdfast/internal/api/consulclient"
	"holdfast.dev/holdfast/internal/base/wait"
)

const sessionTTL = 15 * time.Second

var errSessionEnded = errors.New("the session was invalidated")

func createSession(ctx context.Context, agent consulclient.Client, name string) (id string, err error) {
	body, err := json.Marshal(struct{ Name, TTL string }{name, sessionTTL.String()})
	if err != nil {
		return "", err
	}
	created, err := write[struct{ ID string }](ctx, agent, http.MethodPut, "/v1/session/create", nil, body)
	if err == nil && created.ID == "" {
		err = errors.New("the response contains no session ID")
	}
	if err != nil {
		return "", fmt.Errorf("failed to create session: %w", err)
	}
	return created.ID, nil
}

// keepSession renews a session until ctx is done, the session is invalidated, or one TTL passes
// without a successful renewal. Servers wait twice the TTL, so a partitioned holder stops its child
// process before another contender can acquire the lock.
func keepSession(ctx context.Context, agent consulclient.Client, id string) error {
	expires, next := time.Now().Add(sessionTTL), sessionTTL/3
	for wait.For(ctx, next) {
		sent := time.Now()
		attempt, cancel := context.WithDeadline(ctx, expires)
		_, err := agent.Do(attempt, http.MethodPut, "/v1/session/renew/"+url.PathEscape(id), nil, nil)
		cancel()
		switch {
		case err == nil:
			expires, next = sent.Add(sessionTTL), sessionTTL/3
			continue
		case consulclient.StatusOf(err) == http.StatusNotFound:
			return errSessionEnded
		}
		if !time.Now().Before(expires) {
			return fmt.Errorf("failed to renew the session within %s: %w", sessionTTL, err)
		}
		next = retryPause
	}
	return ctx.Err()
}
