package seal

import (
	"fmt"
	"os"
)

// EnvKEK reads the key from an environment variable. EnvKEK does not unset the variable, so callers
// must unset it before starting child processes.
func EnvKEK(name string) (KEK, error) {
	if name == "" {
		return nil, fmt.Errorf("the name of the key's environment variable is empty")
	}
	where := "environment variable " + name
	text, ok := os.LookupEnv(name)
	if !ok {
		return nil, fmt.Errorf("%s is not set", where)
	}
	key, err := parseKey([]byte(text))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", where, err)
	}
	return newSymmetricKEK("env", where, key)
}
