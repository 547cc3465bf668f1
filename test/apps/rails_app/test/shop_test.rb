require_relative "../config/environment"
require "rails/test_help"

class ActiveSupport::TestCase
  parallelize
  fixtures :all
end

# Each test is defined three times, so that every worker is likely to run it.
class RolledBackTest < ActiveSupport::TestCase
  3.times do |i|
    test "fixtures have extension types #{i}" do
      customer = Customer.find_by!(email: "ADA@example.org")
      assert_equal [{ "color" => "blue" }, ["gift"]], [customer.preferences, customer.orders[0].tags]
    end

    test "constraints are checked #{i}" do
      assert_raises(ActiveRecord::RecordNotUnique) { Customer.create!(email: "ada@example.org") }
      assert_raises(ActiveRecord::InvalidForeignKey) { customers(:ada).destroy }
    end
  end
end

# These tests commit, and their threads have connections to different nodes.
class CommittedTest < ActiveSupport::TestCase
  self.use_transactional_tests = false

  def in_threads(&block)
    threads = Array.new(3) { Thread.new { Customer.connection_pool.with_connection(&block) } }
    ActiveSupport::Dependencies.interlock.permit_concurrent_loads { threads.map(&:value) }
  end

  3.times do |i|
    test "row locks exclude other connections #{i}" do
      id = customers(:ada).id
      in_threads do
        5.times { Customer.find(id).then { |c| c.with_lock { c.update!(credit: c.credit + 1) } } }
      end
      assert_equal 15, Customer.find(id).credit
    end

    test "ids continue after the fixtures #{i}" do
      customer = customers(:ada)
      last = Order.maximum(:id)
      ids = in_threads { Order.create!(customer_id: customer.id).id }
      assert_equal [last + 1, last + 2, last + 3], ids.sort
    end
  end
end
