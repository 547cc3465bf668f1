// The Sequelize workload. sequelize.py describes it, and checks.py describes the report.
"use strict";
const assert = require("assert");
const fs = require("fs");
const { DataTypes, Op, Sequelize } = require("sequelize");

const POOL = 6;
const options = { logging: false, pool: { min: POOL, max: POOL }, retry: { max: 1 } };
const db = new Sequelize(process.env.DATABASE_URL, options);

const Account = db.define("account", {
  name: { type: DataTypes.TEXT, unique: true },
  balance: { type: DataTypes.INTEGER, defaultValue: 0 },
  roles: DataTypes.ARRAY(DataTypes.ENUM("reader", "writer")),
  labels: DataTypes.HSTORE,
  ages: DataTypes.RANGE(DataTypes.INTEGER),
  profile: DataTypes.JSONB,
});
const Post = db.define("post", { title: DataTypes.TEXT });
Account.hasMany(Post, { onDelete: "CASCADE" });

function concurrently(count, action) {
  return Promise.all(Array.from({ length: count }, (_, i) => action(i)));
}

// Each transaction keeps its connection, so the action runs on all of them.
async function onEveryConnection(action) {
  const transactions = await concurrently(POOL, () => db.transaction());
  try {
    for (const transaction of transactions) await action(transaction);
  } finally {
    await Promise.all(transactions.map((transaction) => transaction.commit()));
  }
}

const checks = {
  async createsTheSchema() {
    await db.query("CREATE EXTENSION hstore");
    await db.sync({ force: true });
  },

  async decodesCustomTypesOnEveryConnection() {
    const { id } = await Account.create({
      name: "typed", roles: ["reader", "writer"], labels: { k: "v" }, ages: [1, 5], profile: { a: 1 },
    });
    await onEveryConnection(async (transaction) => {
      const row = await Account.findByPk(id, { transaction });
      assert.deepStrictEqual([row.roles, row.labels, row.ages.map((bound) => bound.value)],
        [["reader", "writer"], { k: "v" }, [1, 5]]);
    });
  },

  async assignsAscendingIds() {
    const ids = [];
    await onEveryConnection(async (transaction) => {
      ids.push((await Post.create({ title: "first" }, { transaction })).id);
    });
    assert.deepStrictEqual(ids, [1, 2, 3, 4, 5, 6]);
  },

  async findsOrCreatesOnce() {
    const results = await concurrently(POOL, () => Account.findOrCreate({ where: { name: "once" } }));
    assert.strictEqual(results.filter(([, created]) => created).length, 1);
  },

  async updatesOneRowConcurrently() {
    const where = { name: "once" };
    await concurrently(30, () => Account.increment("balance", { where }));
    await concurrently(30, () => db.transaction(async (transaction) => {
      const row = await Account.findOne({ where, transaction, lock: true });
      await row.update({ balance: row.balance + 1 }, { transaction });
    }));
    await concurrently(30, (i) => Account.upsert({ name: "upserted", balance: i }));
    assert.strictEqual((await Account.findOne({ where })).balance, 60);
  },

  async cascadesDeletes() {
    const { id } = await Account.create({ name: "author" });
    await concurrently(30, () => Post.create({ title: "owned", accountId: id }));
    assert.strictEqual((await Account.findByPk(id, { include: Post })).posts.length, 30);
    await Account.destroy({ where: { id } });
    assert.strictEqual(await Post.count({ where: { accountId: { [Op.ne]: null } } }), 0);
  },

  async migratesTheSchema() {
    const Changed = db.define("post", {
      title: DataTypes.STRING(40), states: DataTypes.ARRAY(DataTypes.ENUM("draft", "public")),
    });
    await Changed.sync({ alter: true });
    await Changed.update({ states: ["draft"] }, { where: {} });
    await onEveryConnection(async (transaction) => {
      assert.deepStrictEqual((await Changed.findByPk(1, { transaction })).states, ["draft"]);
    });
  },
};

async function main() {
  const report = {};
  for (const [name, check] of Object.entries(checks)) {
    report[name] = await check().then(() => null, (error) => error.message);
  }
  await db.close();
  fs.writeFileSync("report.json", JSON.stringify(report));
}

main();
