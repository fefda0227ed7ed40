export default await Promise.resolve("waiting");
