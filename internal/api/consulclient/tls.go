package consulclient

import (
	"errors"
	"fmt"
	"net/http"
	"strconv"

	"holdfast.dev/holdfast/internal/base/userfile"
)

// RequiresTLS parses the value of CONSUL_HTTP_SSL. An empty value is the same as an unset variable.
// A value such as "yes" is an error, because taking it for false would expose the token.
func RequiresTLS(value string) (bool, error) {
	value = userfile.Trim(value)
	if value == "" {
		return false, nil
	}
	required, err := strconv.ParseBool(value)
	if err != nil {
		return false, fmt.Errorf("CONSUL_HTTP_SSL is %q, but must be true or false", value)
	}
	return required, nil
}

// maxRedirects is the default of net/http.
const maxRedirects = 10

// keepTLS is a CheckRedirect. Without it, net/http would send the token to a plaintext port of the
// same host.
func keepTLS(next *http.Request, via []*http.Request) error {
	if via[len(via)-1].URL.Scheme == "https" && next.URL.Scheme != "https" {
		return errors.New("the agent redirects to an address without TLS")
	}
	if len(via) >= maxRedirects {
		return fmt.Errorf("stopped after %d redirects", maxRedirects)
	}
	return nil
}
