package seal

import (
	"fmt"
	"os"
)

// EnvText reads an environment variable that holds a key. EnvText does not unset the variable, so
// callers must unset it before starting child processes.
func EnvText(name string) (KeyText, error) {
	if name == "" {
		return KeyText{}, fmt.Errorf("the name of the key's environment variable is empty")
	}
	where := "environment variable " + name
	text, ok := os.LookupEnv(name)
	if !ok {
		return KeyText{}, fmt.Errorf("%s is not set", where)
	}
	return KeyText{kind: "env", where: where, text: NewSecret([]byte(text))}, nil
}
