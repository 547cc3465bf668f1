class CreateShop < ActiveRecord::Migration[6.1]
  def change
    enable_extension "citext"
    enable_extension "hstore"
    create_table :customers do |t|
      t.citext :email, index: { unique: true }
      t.hstore :preferences
      t.integer :credit, default: 0
    end
    create_table :orders do |t|
      t.references :customer, foreign_key: true
      t.text :tags, array: true
    end
  end
end
