package cmdutil

import (
	"errors"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// pipeReadTimeout is the timeout of awaitReader. A timeout is required because some programs read a
// command's output only after the command has exited.
const pipeReadTimeout = 2 * time.Second

// awaitReader waits until the pipe is empty. An error is returned if the reader closes the pipe
// before reading all data.
func awaitReader(pipe *os.File) error {
	fd := int(pipe.Fd())
	state := []unix.PollFd{{Fd: int32(fd)}} // POLLERR is reported without being requested
	for end := time.Now().Add(pipeReadTimeout); time.Now().Before(end); {
		switch unread, err := unix.IoctlGetInt(fd, unix.TIOCINQ); {
		case err != nil || unread == 0:
			return err
		case state[0].Revents&unix.POLLERR != 0:
			return errors.New("the pipe was closed before the output was read")
		}
		if _, err := unix.Poll(state, 5); err != nil && !errors.Is(err, unix.EINTR) {
			return err
		}
	}
	return nil
}
