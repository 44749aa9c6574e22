<?php

/**
 * Runs a function under a distributed lock. It needs PHP 8, the command leasehold, and the
 * store's URL in LEASEHOLD_URL.
 */

declare(strict_types=1);

namespace Leasehold;

/** The base of the exceptions below. By itself it means wrong usage or configuration. */
class LockException extends \RuntimeException
{
}

/** Another holder had the lock for the whole wait. */
class BusyException extends LockException
{
}

/** The store could not be reached. */
class UnavailableException extends LockException
{
}

/** The work was told to stop, and has not finished. */
class StoppedException extends LockException
{
}

/** The lock may have passed on during the work. */
class LostException extends LockException
{
}

/**
 * Returns the result of $work, or null without calling it if a scheduled job is skipped.
 *
 *     with_lock(['migrations', '--wait', '1m'], fn (int $token, callable $stop) => migrate($stop));
 *
 * Once $stop() has been true, it throws StoppedException after the work.
 *
 * @param list<string> $arguments those of `leasehold hold`, with the name first
 * @param callable(int, callable(): bool): mixed $work
 * @throws LockException
 */
function with_lock(array $arguments, callable $work): mixed
{
    static $enclosing = [];
    $words = array_merge(...array_map(fn (string $it) => preg_split('/(?<=^--also)=/', $it, 2), $arguments));
    $isName = fn (int $index): bool => $index === 0 || $words[$index - 1] === '--also';
    $names = array_filter($words, $isName, ARRAY_FILTER_USE_KEY);
    foreach (array_intersect($names, $enclosing) as $name) {
        throw new LockException("lock \"$name\" is already held by this process");
    }
    $hold = new Hold($arguments);
    array_push($enclosing, ...$names);
    try {
        return $hold->run($work);
    } finally {
        $enclosing = array_diff($enclosing, $names);
        $hold->close();
    }
}

/**
 * One `leasehold hold` process.
 *
 * @internal
 */
final class Hold
{
    private const EXCEPTIONS = [
        'busy' => BusyException::class,
        'unavailable' => UnavailableException::class,
        'cancelled' => StoppedException::class,
        'lost' => LostException::class,
    ];

    /** @var resource|false */
    private $process;
    /** @var resource */
    private $input;
    /** @var resource a socket, which can be peeked at with any number of open files */
    private $events;
    private int $owner;
    private bool $stopSeen = false;

    /** @param list<string> $arguments */
    public function __construct(array $arguments)
    {
        $this->owner = getmypid();
        $command = ['leasehold', 'hold', '--require-url', ...$arguments];
        $this->process = @proc_open($command, [['pipe', 'r'], ['socket']], $streams);
        if ($this->process === false) {
            throw new LockException('cannot start leasehold: ' . (error_get_last()['message'] ?? 'unknown error'));
        }
        [$this->input, $this->events] = $streams;
        // PHP runs signal handlers only between reads.
        stream_set_timeout($this->events, 0, 100_000);
    }

    /** After `exit`, no `finally` runs. */
    public function __destruct()
    {
        $this->close();
    }

    public function run(callable $work): mixed
    {
        $first = $this->read();
        if ($first->event === 'skipped') {
            return null;
        }
        if ($first->event !== 'held') {
            throw new (self::EXCEPTIONS[$first->event] ?? LockException::class)(self::message($first));
        }
        stream_set_blocking($this->events, false);
        try {
            $result = $work($first->fencing_token, fn (): bool => $this->mustStop());
        } catch (\Throwable $failure) {
            $this->release(1);
            throw $failure;
        }
        $failure = $this->release($this->stopSeen ? 1 : 0);
        return $failure === null ? $result : throw $failure;
    }

    /** Releases the lock with a failure, unless the work has answered. */
    public function close(): void
    {
        if (is_resource($this->process) && $this->isOwner()) {
            proc_close($this->process);
        }
    }

    /** It leaves the event unread, so that forked children see it too. */
    private function mustStop(): bool
    {
        return $this->stopSeen = $this->stopSeen
            || stream_get_meta_data($this->events)['unread_bytes'] > 0
            || stream_socket_recvfrom($this->events, 1, STREAM_PEEK) !== false;
    }

    /** Returns the exception to throw, if there is one. */
    private function release(int $status): ?LockException
    {
        if (!$this->isOwner()) {
            return null;
        }
        // If this write fails, the last event says why.
        @fwrite($this->input, "$status\n");
        stream_set_blocking($this->events, true);
        $first = $last = $this->read();
        while ($last->event === 'stop') {
            $last = $this->read();
        }
        if (($last->cause ?? null) === 'unresponsive') {
            proc_terminate($this->process, 9); // Otherwise closing would wait for it.
        }
        if ($last->event !== 'released') {
            return new LostException(self::message($last));
        }
        return $this->stopSeen ? new StoppedException(self::message($first)) : null;
    }

    private function read(): object
    {
        // A read also returns after its timeout.
        $line = '';
        while (!str_ends_with($line, "\n") && !feof($this->events)) {
            $line .= (string) @fgets($this->events);
        }
        return json_decode($line) ?? (object) [
            'event' => 'error',
            'message' => 'the output of leasehold hold ended early',
            'hint' => 'check that leasehold is in the PATH, and was not killed',
        ];
    }

    private static function message(object $event): string
    {
        $text = $event->message ?? $event->event;
        return isset($event->hint) ? "$text ($event->hint)" : $text;
    }

    /** A forked child must not release its parent's lock. */
    private function isOwner(): bool
    {
        return getmypid() === $this->owner;
    }
}
