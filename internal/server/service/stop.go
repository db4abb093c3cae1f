package service

import "context"

// Stop stops the unit. A later change that fails leaves the unit stopped.
func (u *Unit) Stop(ctx context.Context) error {
	u.Running = false
	return u.systemctl(context.WithoutCancel(ctx), "stop", Name)
}
