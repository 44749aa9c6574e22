# frozen_string_literal: true

require 'io/wait'
require 'json'

# Runs a block under a distributed lock. It needs the command leasehold, and the
# store's URL in LEASEHOLD_URL.
module Leasehold
  # The base of the errors below. By itself it means wrong usage or configuration.
  class Error < StandardError; end
  # Another holder had the lock for the whole wait.
  class Busy < Error; end
  # The store could not be reached.
  class Unavailable < Error; end
  # The work was told to stop, and has not finished.
  class Stopped < Error; end
  # The lock may have passed on during the work.
  class Lost < Error; end

  # Takes the arguments of `leasehold hold`, with the name first, and returns the block's value.
  # If a scheduled job is skipped, it returns nil without calling the block.
  #
  #   Leasehold.with_lock('migrations', '--wait', '1m') do |token, stop|
  #     migrate_one(token) until done? || stop.call
  #   end
  #
  # Once `stop.call` has been true, it raises Stopped after the block. Leave the block early with
  # `next`, because `break` and `return` record a failure.
  def self.with_lock(name, *options, &block)
    enclosing = Thread.current[:leasehold_names] || []
    names = [name.to_s, *other_names(options)]
    nested = (enclosing & names).first
    raise Error, "lock #{nested.inspect} is already held by this thread" if nested

    Thread.current[:leasehold_names] = enclosing + names
    Hold.new([name, *options]).run(&block)
  ensure
    Thread.current[:leasehold_names] = enclosing
  end

  def self.other_names(options)
    words = options.flat_map { |option| option.to_s.split(/(?<=\A--also)=/, 2) }
    words.each_cons(2).filter_map { |option, value| value if option == '--also' }
  end
  private_class_method :other_names

  # One `leasehold hold` process.
  class Hold
    ERRORS = { 'busy' => Busy, 'unavailable' => Unavailable, 'cancelled' => Stopped, 'lost' => Lost }.freeze
    END_OF_OUTPUT = '{"event": "error", "message": "the output of leasehold hold ended early"}'

    def initialize(arguments)
      @owner = Process.pid
      @io = IO.popen(['leasehold', 'hold', '--require-url', *arguments.map(&:to_s)], 'r+')
    rescue SystemCallError => e
      raise Error, "cannot start leasehold: #{e.message}"
    end

    def run(&block)
      first = read
      return if first['event'] == 'skipped'
      raise ERRORS.fetch(first['event'], Error), message(first) unless first['event'] == 'held'

      work(first['fencing_token'], &block)
    ensure
      close(waiting: first.nil?) if owner?
    end

    private

    def close(waiting:)
      # Closing would not end the wait if another thread has forked meanwhile.
      Process.kill('TERM', @io.pid) if waiting
    rescue Errno::ESRCH
      # It has exited already.
    ensure
      @io.close
    end

    def work(token)
      result = yield token, method(:stop?)
      finished = true
      result
    rescue Exception # rubocop:disable Lint/RescueException -- it is raised again
      raised = true
      raise
    ensure
      error = release(finished && !@stop_seen ? 0 : 1) if owner?
      raise error if error && !raised
    end

    # It leaves the event unread, so that forked children see it too.
    def stop?
      @stop_seen = true if @io.wait_readable(0)
      @stop_seen == true
    end

    # Returns the error to raise, if there is one.
    def release(status)
      answer(status)
      first = last = read
      last = read while last['event'] == 'stop'
      # Otherwise closing would wait for it.
      Process.kill('KILL', @io.pid) if last['cause'] == 'unresponsive'
      return Lost.new(message(last)) unless last['event'] == 'released'

      Stopped.new(message(first)) if @stop_seen
    end

    def answer(status)
      @io.write("#{status}\n")
    rescue Errno::EPIPE
      # The last event says why.
    end

    def read
      JSON.parse(@io.gets || END_OF_OUTPUT)
    end

    def message(event)
      text = event['message'] || event['event']
      event['hint'] ? "#{text} (#{event['hint']})" : text
    end

    # A forked child must not release its parent's lock.
    def owner?
      Process.pid == @owner
    end
  end
  private_constant :Hold
end
