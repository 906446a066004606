# A producer or worker of Sidekiq: see e2e/harness/tests/processes/redis_outages.rs.

require "sidekiq"

MAX_JOBS = 20_000
INTERVAL_SECONDS = 0.1

class ReportJob
  include Sidekiq::Job

  def perform(job)
    $stdout.write("ran #{job}\n")
  end
end

$stdout.sync = true
return if Sidekiq.server?

ENV["REDIS_URL"] = ARGV[0]
exec("sidekiq", "--require", File.expand_path(__FILE__)) if ARGV[1] == "worker"

MAX_JOBS.times do |number|
  sleep INTERVAL_SECONDS
  job = "job-#{number};"
  ReportJob.perform_async(job)
  $stdout.write("acknowledged #{job}\n")
rescue StandardError => error
  $stdout.write("failed #{job} #{error}\n")
end
