//go:build !unix

package providertest

import (
	"errors"
	"os"
)

func suspend(*os.Process, bool) error { return errors.ErrUnsupported }
