// Package leasehold runs a function under a distributed lock. It needs the command
// leasehold, and the store's URL in LEASEHOLD_URL.
package leasehold

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
)

// The errors of Hold wrap these, so test for them with errors.Is.
var (
	// ErrBusy means that another holder had the lock for the whole wait.
	ErrBusy = errors.New("lock busy")
	// ErrUnavailable means that the store could not be reached.
	ErrUnavailable = errors.New("lock store unavailable")
	// ErrStopped means that the work was told to stop, and has not finished.
	ErrStopped = errors.New("work stopped")
	// ErrLost means that the lock may have passed on during the work.
	ErrLost = errors.New("lock lost")

	errFailed = errors.New("leasehold hold failed")
)

// Hold calls work with the fencing token while it holds a lock. The arguments are those of
// "leasehold hold", as in Hold(ctx, migrate, "migrations", "--wait", "1m").
//
// When the work must stop, its context is cancelled, and it returns an error unless it has
// finished. If a scheduled job is skipped, Hold returns nil without calling work.
func Hold(ctx context.Context, work func(ctx context.Context, token uint64) error, args ...string) error {
	hold, err := start(args)
	if err != nil {
		return fmt.Errorf("%w: %w", errFailed, err)
	}
	defer hold.close()

	// The end of the input makes hold leave the queue.
	keepInput := context.AfterFunc(ctx, func() { hold.input.Close() })
	first := hold.next()
	switch {
	case !keepInput():
		return context.Cause(ctx)
	case first.Event == "skipped":
		return nil
	case first.Event != "held":
		return first.err()
	}

	workCtx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	ended := make(chan event, 1)
	go func() { ended <- hold.watch(cancel) }()

	err = work(workCtx, first.Token)
	status := 0
	if err != nil {
		status = 1
		if cause := context.Cause(workCtx); errors.Is(cause, ErrStopped) && !errors.Is(err, cause) {
			err = errors.Join(cause, err)
		}
	}
	// If this write fails, the last event says why.
	_, _ = fmt.Fprintln(hold.input, status)
	if last := <-ended; last.Event != "released" {
		return errors.Join(last.errAs(ErrLost), err)
	}
	return err
}

// event is one line of the output of "leasehold hold".
type event struct {
	Event   string `json:"event"`
	Token   uint64 `json:"fencing_token"`
	Cause   string `json:"cause"`
	Message string `json:"message"`
	Hint    string `json:"hint"`
}

func (e event) err() error {
	switch e.Event {
	case "busy":
		return e.errAs(ErrBusy)
	case "unavailable":
		return e.errAs(ErrUnavailable)
	case "stop", "cancelled":
		return e.errAs(ErrStopped)
	case "lost":
		return e.errAs(ErrLost)
	}
	return e.errAs(errFailed)
}

func (e event) errAs(kind error) error {
	switch {
	case e.Message == "":
		return kind
	case e.Hint == "":
		return fmt.Errorf("%w: %s", kind, e.Message)
	}
	return fmt.Errorf("%w: %s (%s)", kind, e.Message, e.Hint)
}

// process is a running "leasehold hold".
type process struct {
	command *exec.Cmd
	input   io.WriteCloser
	events  *json.Decoder
}

func start(args []string) (*process, error) {
	command := exec.Command("leasehold", append([]string{"hold", "--require-url"}, args...)...)
	command.Stderr = os.Stderr
	input, err := command.StdinPipe()
	if err != nil {
		return nil, err
	}
	output, err := command.StdoutPipe()
	if err != nil {
		return nil, errors.Join(err, input.Close())
	}
	return &process{command, input, json.NewDecoder(output)}, command.Start()
}

func (p *process) next() event {
	var e event
	if p.events.Decode(&e) != nil {
		return event{Event: "error", Message: "the output of leasehold hold ended early"}
	}
	return e
}

// watch cancels the work at the first event, and returns the last one.
func (p *process) watch(cancel context.CancelCauseFunc) event {
	for {
		e := p.next()
		cancel(e.errAs(ErrStopped))
		if e.Event == "stop" {
			continue
		}
		if e.Cause == "unresponsive" {
			_ = p.command.Process.Kill() // Otherwise close would wait for it.
		}
		return e
	}
}

// close releases the lock with a failure, unless the work has answered.
func (p *process) close() {
	p.input.Close()
	_ = p.command.Wait() // The last event has the status.
}
